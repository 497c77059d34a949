// Clients can store a text with each committed offset. The id of the topic is stored there too, because
// Kafka's format has no other place for it: the offsets of a deleted topic mean nothing in a new topic with
// the same name.

const TOPIC_ID = /(?:^|\n)topic ([\w-]{22})(?=\n|$)/;
const ADDED_ID = /\ntopic [\w-]{22}$/;

export function topicIdIn(metadata: string): string | undefined {
  return TOPIC_ID.exec(metadata)?.[1];
}

/** Returns what Tidemark's own clients store. They know which topic their offsets belong to. */
export function namingTopic(topicId: string | undefined): string {
  return topicId === undefined ? '' : `topic ${topicId}`;
}

/** Returns what a broker stores for other clients, which do not name the topic themselves. */
export function withTopicId(text: string, topicId: string | undefined): string {
  return topicId === undefined || topicIdIn(text) !== undefined ? text : `${text}\ntopic ${topicId}`;
}

/** The text that the client wants to have back. */
export function withoutAddedId(metadata: string): string {
  return metadata.replace(ADDED_ID, '');
}
