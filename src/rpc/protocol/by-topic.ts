/** Groups partitions by topic, as requests of Kafka's protocol do. Topics and partitions keep their order. */
export function byTopic<T extends { readonly topic: string }>(
  partitions: readonly T[],
): ReadonlyMap<string, readonly T[]> {
  const topics = new Map<string, T[]>();
  for (const each of partitions) {
    const known = topics.get(each.topic);
    if (known === undefined) topics.set(each.topic, [each]);
    else known.push(each);
  }
  return topics;
}
