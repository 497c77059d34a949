import { apply } from '../../core/metadata/apply.ts';
import { decodeRecords } from '../../core/metadata/decode-records.ts';
import { emptyImage, type MetadataImage, recordsOf } from '../../core/metadata/image.ts';
import { encodeRecords, type MetadataRecord } from '../../core/metadata/records.ts';
import { type Entry, isProposal, type Snapshot } from '../../core/raft/index.ts';
import { throwLater } from '../../platform/timers.ts';
import type { Machine } from './voter.ts';

/**
 * Called when the image has advanced. `records` are those of the entry between the two images. They are
 * undefined after a snapshot, when anything may differ.
 */
export type Published = (
  image: MetadataImage,
  before: MetadataImage,
  records: readonly MetadataRecord[] | undefined,
) => void;

/** The image of everything known to be committed. The first voter that applies an entry advances it. */
export class PublishedImage {
  #image = emptyImage;
  readonly #published: Published;

  constructor(published: Published) {
    this.#published = published;
  }

  get image(): MetadataImage {
    return this.#image;
  }

  advance(image: MetadataImage, records: readonly MetadataRecord[] | undefined): void {
    const before = this.#image;
    this.#image = image;
    try {
      this.#published(image, before, records);
    } catch (error) {
      // An error thrown here would end this voter, and then all others, for a fault that is not theirs.
      throwLater(error);
    }
  }
}

/**
 * The state machine of a voter: applies committed entries to an image. Voters of one process share the work.
 * Images never change, and an entry of the same index and term has the same past everywhere, so a voter that
 * is behind takes the published image instead of applying the same entries again.
 */
export class MetadataMachine implements Machine {
  readonly #published: PublishedImage;
  #image = emptyImage;
  /** Committed entries that are not in the image yet. They are applied when the image is needed. */
  #behind: Entry[] = [];

  constructor(published: PublishedImage) {
    this.#published = published;
  }

  get image(): MetadataImage {
    const last = this.#behind.at(-1);
    if (last === undefined) return this.#image;
    const { image } = this.#published;
    if (image.offset === last.index && image.term === last.term) this.#image = image;
    else for (const entry of this.#behind) this.#image = applied(this.#image, entry, recordsIn(entry));
    this.#behind = [];
    return this.#image;
  }

  apply(entry: Entry): void {
    const { offset } = this.#published.image;
    if (entry.index <= offset) {
      this.#behind.push(entry);
      return;
    }
    const records = recordsIn(entry);
    this.#image = applied(this.image, entry, records);
    this.#published.advance(this.#image, entry.index === offset + 1 ? records : undefined);
  }

  install({ data, index, term }: Snapshot): void {
    this.#behind = [];
    const records = decodeRecords(data, `the metadata snapshot of entry ${index}`);
    this.#image = apply(emptyImage, records, index, term);
    if (index > this.#published.image.offset) this.#published.advance(this.#image, undefined);
  }

  snapshot(): Uint8Array {
    return encodeRecords(recordsOf(this.image));
  }
}

function recordsIn({ index, kind, data }: Entry): readonly MetadataRecord[] {
  return isProposal(kind) ? decodeRecords(data, `entry ${index} of the metadata log`) : [];
}

function applied(image: MetadataImage, entry: Entry, records: readonly MetadataRecord[]): MetadataImage {
  return apply(image, records, entry.index, entry.term);
}
