import { argumentError, requireOptions } from '../engine/common/errors.ts';
import type { BackupOptions, BackupResult } from '../engine/common/status-types.ts';
import { type BackupSource, backUp } from '../engine/data-directory/backup/backup.ts';
import { SELF_SIGNED_FILES } from '../kafka/security/certificates.ts';
import { directoryPath } from './cluster-options.ts';

export async function backUpTo(
  source: Omit<BackupSource, 'files'>,
  target: string | URL,
  options: BackupOptions = {},
): Promise<BackupResult> {
  const path = directoryPath(target, 'The target of a backup', new Map());
  requireOptions('backup options', options, ['onProgress', 'signal']);
  const { onProgress, signal } = options;
  if (onProgress !== undefined && typeof onProgress !== 'function')
    throw argumentError('onProgress must be a function', onProgress);
  if (signal !== undefined && typeof signal?.throwIfAborted !== 'function')
    throw argumentError('signal must be an AbortSignal', signal);
  source.requireOpen();
  return backUp({ ...source, files: Object.values(SELF_SIGNED_FILES) }, path, options);
}
