import { type Acl, checkAcl, checkAclFilter, keyOfAcl, matchesFilter } from '../access/acl.ts';
import type { AnswerTo, CreateAcls, DeleteAcls, Outcome } from './commands.ts';
import type { MetadataImage } from './image.ts';

/** Adds access rules. Those that exist already stay as they are. */
export function createAcls(image: MetadataImage, { acls }: CreateAcls): Outcome<undefined> {
  const added = new Map(acls.map((acl) => [keyOfAcl(acl), checkAcl(acl)]));
  const isNew = ([key]: readonly [string, Acl]): boolean => !image.fields.acls.has(key);
  const records = [...added].filter(isNew).map(([, acl]) => ({ type: 'acl' as const, ...acl }));
  return { records, answer: undefined };
}

export function deleteAcls(image: MetadataImage, { filters }: DeleteAcls): Outcome<AnswerTo<DeleteAcls>> {
  const acls = image.acls();
  const deleted = filters.map((filter) => {
    checkAclFilter(filter);
    return acls.filter((acl) => matchesFilter(acl, filter));
  });
  const records = [...new Set(deleted.flat())].map((acl) => ({ type: 'acl-removed' as const, ...acl }));
  return { records, answer: { deleted } };
}
