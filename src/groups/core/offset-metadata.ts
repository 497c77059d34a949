// Clients can store a metadata string with each committed offset. The topic id is stored there too, because
// Kafka's format has no other place for it, and the offsets of a deleted topic must not apply to a recreated
// one.
//
// MirrorMaker 2 copies the metadata to another cluster, where the topic has another id. So our brokers never
// return the id. Apache Kafka does, so remote clients also name the cluster in which the id is valid.

const TOPIC_ID = /(?:^|\n)topic ([\w-]{22})(?: of cluster (.+))?$/;

/**
 * Returns the topic id in the metadata, unless it belongs to another cluster. What our brokers have stored
 * needs no `clusterId`: they append their own topic id to metadata from another cluster.
 */
export function topicIdIn(metadata: string, clusterId: string | undefined): string | undefined {
  const [, topicId, origin = clusterId] = TOPIC_ID.exec(metadata) ?? [];
  return origin === (clusterId ?? origin) ? topicId : undefined;
}

/**
 * Returns the id under which a client knows a topic. A remote client includes the cluster: a restored backup has the
 * topic ids of the original, but other records at the same offsets.
 */
export function scopedTopicId(topicId: string, clusterId: string | undefined): string {
  return clusterId === undefined ? topicId : `${topicId} of cluster ${clusterId}`;
}

/** Returns the id that the brokers know. */
export function unscopedTopicId(scopedId: string): string {
  return scopedId.split(' ', 1)[0];
}

/** Returns the metadata that Tidemark's own clients store. They know which topic their offsets belong to. */
export function metadataForTopic(scopedId: string | undefined): string {
  return scopedId === undefined ? '' : `topic ${scopedId}`;
}

/** Returns the metadata that a broker stores for other clients, which do not add the topic id themselves. */
export function withTopicId(
  text: string,
  topicId: string | undefined,
  clusterId: string | undefined,
): string {
  return topicId === undefined || topicIdIn(text, clusterId) !== undefined
    ? text
    : `${text}\ntopic ${topicId}`;
}

export function withoutTopicId(metadata: string): string {
  return metadata.replace(TOPIC_ID, '');
}

/**
 * The leader epoch that the coordinator has noted (see offset-bounds.ts). It follows the topic id, and no
 * client sees it.
 */
const NOTED_EPOCH = /\nepoch (\d+)$/;

export function withNotedEpoch(metadata: string, epoch: number | undefined): string {
  return epoch === undefined ? metadata : `${metadata}\nepoch ${epoch}`;
}

export function splitNotedEpoch(stored: string): { metadata: string; notedEpoch: number | undefined } {
  const match = NOTED_EPOCH.exec(stored);
  if (match === null) return { metadata: stored, notedEpoch: undefined };
  return { metadata: stored.slice(0, match.index), notedEpoch: Number(match[1]) };
}
