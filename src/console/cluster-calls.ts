// The calls about topics, groups and brokers. The page shares this file, as it does calls.ts.

/** Each call, with its arguments and its result. */
export interface ClusterCalls {
  topics: [object, readonly { readonly name: string }[]];
}
