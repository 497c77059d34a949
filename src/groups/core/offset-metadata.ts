// Clients can store a metadata string with each committed offset. Tidemark adds the topic id to that string, so that
// the offsets of a deleted topic do not apply to a new topic with the same name. The version of Kafka's record format
// that Tidemark writes has no field for the id.
//
// MirrorMaker 2 copies the metadata to another cluster, where the topic has a different id. Tidemark's brokers
// therefore remove the id before they return the metadata to a remote client. Apache Kafka returns the metadata
// unchanged, so Tidemark's remote client also stores the id of the cluster in which the topic id is valid.

const TOPIC_ID = /(?:^|\n)topic ([\w-]{22})(?: of cluster (.+))?$/;

/**
 * Returns the topic id in the metadata. Returns undefined if there is none, or if the metadata does not name the
 * cluster `clusterId`. An application's own text may look like a topic id.
 *
 * Pass undefined as `clusterId` to skip the cluster check. That is safe for metadata that a Tidemark broker has stored,
 * because the broker appends its own topic id to metadata from another cluster.
 */
export function topicIdIn(metadata: string, clusterId: string | undefined): string | undefined {
  const [, topicId, origin] = TOPIC_ID.exec(metadata) ?? [];
  return clusterId === undefined || origin === clusterId ? topicId : undefined;
}

/**
 * Returns the id under which a client knows a topic. For a remote client, it includes the cluster id. A cluster that
 * was restored from a backup has the original topic ids, but may have different records at the same offsets.
 */
export function scopedTopicId(topicId: string, clusterId: string | undefined): string {
  return clusterId === undefined ? topicId : `${topicId} of cluster ${clusterId}`;
}

/** Returns the plain topic id, without the cluster id that scopedTopicId() added. */
export function unscopedTopicId(scopedId: string): string {
  return scopedId.split(' ', 1)[0];
}

/**
 * Returns the metadata that Tidemark's own clients commit with an offset. It holds the id of the topic that they read.
 */
export function metadataForTopic(scopedId: string | undefined): string {
  return scopedId === undefined ? '' : `topic ${scopedId}`;
}

/** Appends the topic id to a client's metadata, unless the metadata already has a topic id for this cluster. */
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
 * Matches the leader epoch that the coordinator appends to the metadata, after the topic id (see offset-bounds.ts). The
 * epoch is removed before a client gets the metadata.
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
