// The files of simulated brokers, for scenarios that corrupt or delete them.
import type { Disk } from '../../../src/engine/log/files/disk.ts';
import { partitionDirectoriesIn } from '../../../src/engine/log/files/file-names.ts';
import type { Cluster, ClusterOptions } from '../../../src/index.ts';
import type { Simulation } from './fixtures.ts';

/** Starts three brokers from the disks of the simulation, and closes them after `run`. */
export async function withKept(
  simulation: Simulation,
  run: (cluster: Cluster) => Promise<void>,
  options: ClusterOptions = {},
): Promise<void> {
  const cluster = await simulation.start({ brokers: 3, restartBrokers: false, ...options });
  await run(cluster);
  await cluster.close();
}

export function diskOf({ host, strand }: Simulation, broker: number): Disk {
  return host.storage.diskOf(broker, strand);
}

/** The directory of partition 0 of 't'. */
export function logDirectoryOf(disk: Disk): string {
  return partitionDirectoriesIn(disk.list('')).find((name) => name.startsWith('t-0.')) as string;
}

export function removeLog(disk: Disk): void {
  disk.remove(logDirectoryOf(disk));
}

/** The paths of the segments of partition 0 of 't', oldest first. */
export function segmentsOf(disk: Disk): string[] {
  const names = disk.list(logDirectoryOf(disk)).filter((name) => name.endsWith('.log'));
  return names.map((name) => `${logDirectoryOf(disk)}/${name}`);
}

export function readFile(disk: Disk, path: string): Buffer {
  const file = disk.open(path);
  const bytes = Buffer.from(file.read(0, file.size));
  file.close();
  return bytes;
}

/** Flips one bit. A second call restores it. */
export function flip(disk: Disk, path: string, position: number): void {
  const file = disk.open(path);
  file.write(position, [Uint8Array.of(file.read(position, 1)[0] ^ 0x10)]);
  file.close();
}
