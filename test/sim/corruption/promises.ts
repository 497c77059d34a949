/** The promises of src/docs/operations/data-directory.md, in the parts that are checked apart. */
const PROMISES = {
  served: 'A committed batch is served if any replica has an intact copy',
  unchanged: 'No application gets a corrupt record',
  reported: 'A loss is reported, and its bytes are kept',
  offsets: 'No committed offset is used again',
  aborted: 'No aborted record reaches a read_committed reader',
  deleted: 'Only deletions move the start of a log',
  settings: 'No fault changes a setting',
  starts: 'The cluster starts with all its topics if a majority of the voters can be repaired',
  kept: 'A replica keeps its committed batches, readable or not, in its log or in a .lost file',
  untouched: 'A rejected start removes nothing',
  noFalseLoss: 'Only offsets without an intact copy are reported as lost',
  leaderStays: 'A leader stays while it repairs its log',
  recovers: 'Every partition gets a leader, a full ISR and whole replicas, and is writable',
};

export type PromiseName = keyof typeof PROMISES;

export class BrokenPromise extends Error {
  readonly invariant: string;

  constructor(promise: PromiseName, detail: string, cause?: unknown) {
    super(detail, { cause });
    this.invariant = PROMISES[promise];
  }
}
