import { type MetadataImage, recordsOf } from '../../../src/engine/core/metadata/image.ts';
import { encodeRecords } from '../../../src/engine/core/metadata/records.ts';
import { brokerIds } from '../../../src/engine/data-directory/data-directory.ts';
import { openVoterFiles } from '../../../src/engine/data-directory/voter-files.ts';
import { diskOf } from '../scenarios/files.ts';
import type { Simulation } from '../scenarios/fixtures.ts';

/**
 * Gives each voter of a stopped cluster a snapshot of this image. A voter takes one by itself only after 10,000
 * entries, which would slow down every start.
 */
export async function writeMetadataSnapshot(
  simulation: Simulation,
  brokers: number,
  image: MetadataImage,
): Promise<void> {
  const { clusterId = '', offset: index, term } = image;
  const voters = await Promise.all(
    brokerIds(brokers).map((broker) =>
      openVoterFiles(diskOf(simulation, broker), { clusterId, broker, isDurable: true }),
    ),
  );
  const configuration = { voters: voters.map(({ member }) => member) };
  for (const { store } of voters) {
    await store.persist({
      snapshot: { index, term, configuration, data: encodeRecords(recordsOf(image)) },
      entries: [],
      hardState: undefined,
      restartAt: undefined,
      truncateFrom: undefined,
      firstIndex: undefined,
    });
    await store.close();
  }
}
