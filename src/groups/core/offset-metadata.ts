// Clients can store a metadata string with each committed offset. The topic id is stored there too, because
// Kafka's format has no other place for it, and the offsets of a deleted topic must not apply to a recreated
// one.

const TOPIC_ID = /(?:^|\n)topic ([\w-]{22})(?=\n|$)/;
const ADDED_ID = /\ntopic [\w-]{22}$/;

export function topicIdIn(metadata: string): string | undefined {
  return TOPIC_ID.exec(metadata)?.[1];
}

/** Returns the metadata that Tidemark's own clients store. They know which topic their offsets belong to. */
export function metadataForTopic(topicId: string | undefined): string {
  return topicId === undefined ? '' : `topic ${topicId}`;
}

/** Returns the metadata that a broker stores for other clients, which do not add the topic id themselves. */
export function withTopicId(text: string, topicId: string | undefined): string {
  return topicId === undefined || topicIdIn(text) !== undefined ? text : `${text}\ntopic ${topicId}`;
}

/** Returns the metadata as the client sent it. */
export function withoutAddedId(metadata: string): string {
  return metadata.replace(ADDED_ID, '');
}
