import type { TopicConfig } from '../../common/config.ts';
import { EpochList } from '../files/epoch-list.ts';
import type { ClosedLog } from '../files/logs-checkpoint.ts';
import type { OpenFiles } from '../files/open-files.ts';
import { Segment } from '../segments/segment.ts';
import { SegmentLog } from '../segments/segment-log.ts';

// Logs that need no recovery: new ones, and those that the last run closed. open-log.ts opens all others.

export function newLog(files: OpenFiles, directory: string, config: TopicConfig): SegmentLog {
  files.makeDirectory(directory);
  return new SegmentLog(files, directory, config, {
    segments: [],
    epochs: new EpochList(),
    areEpochsStale: false,
    logStart: 0,
    leo: 0,
    recoveryPoint: 0,
    synced: { start: 0, end: 0 },
    storedStart: undefined,
    isNew: true,
    names: [],
  });
}

/** Resumes a closed log whose files are unchanged. The files are opened only when they are needed. */
export function resumeLog(
  files: OpenFiles,
  directory: string,
  config: TopicConfig,
  logStart: number,
  { leo, epochs, segments: closed }: ClosedLog,
): SegmentLog {
  const segments = closed.map((known) => {
    const segment = new Segment(files, directory, known.baseOffset, config);
    segment.adopt(known);
    return segment;
  });
  return new SegmentLog(files, directory, config, {
    segments,
    epochs: new EpochList(epochs),
    areEpochsStale: false,
    logStart,
    storedStart: logStart,
    synced: { start: logStart, end: leo },
    leo,
    recoveryPoint: leo,
    isNew: false,
    names: undefined,
  });
}
