import { show, TidemarkError } from '../../common/errors.ts';
import { MAX_ACLS, MAX_STORED_USERS } from '../../common/limits.ts';
import { type Acl, checkAcl, checkAclFilter, keyOfAcl, matchesFilter } from '../access/acl.ts';
import type { Accepted, AlterUser, CommandResult, CreateAcls, DeleteAcls } from './commands.ts';
import type { MetadataImage } from './image.ts';
import { USER_NAME } from './records.ts';

/** Adds access rules, skipping those that already exist. */
export function createAcls(image: MetadataImage, { acls }: CreateAcls): Accepted<undefined> {
  const added = new Map(acls.map((acl) => [keyOfAcl(acl), checkAcl(acl)]));
  const isNew = ([key]: readonly [string, Acl]): boolean => !image.fields.acls.has(key);
  const records = [...added].filter(isNew).map(([, acl]) => ({ type: 'acl' as const, ...acl }));
  const { size } = image.fields.acls;
  if (records.length > 0 && size + records.length > MAX_ACLS) {
    const message = `A cluster can have ${MAX_ACLS} ACLs. This one has ${size}, so ${records.length} more do not fit. Delete some, or replace several with a prefixed one.`;
    throw new TidemarkError('INVALID_ARGUMENT', message);
  }
  return { records, result: undefined };
}

export function deleteAcls(
  image: MetadataImage,
  { filters }: DeleteAcls,
): Accepted<CommandResult<DeleteAcls>> {
  const acls = image.acls();
  const deleted = filters.map((filter) => {
    checkAclFilter(filter);
    return acls.filter((acl) => matchesFilter(acl, filter));
  });
  const records = [...new Set(deleted.flat())].map((acl) => ({ type: 'acl-removed' as const, ...acl }));
  return { records, result: { deleted } };
}

/** An empty salt is rejected here, because decodeRecords() would not accept it later. */
const SALT = /^.{1,1000}$/;

/** Sets and removes a user's credentials. Removing the last credential deletes the user. */
export function alterUser(image: MetadataImage, { name, set, remove }: AlterUser): Accepted<undefined> {
  if (!USER_NAME.test(name) || !set.every(({ salt }) => SALT.test(salt))) {
    const message = `A user needs a name of 1 to 255 characters, and each password a salt; got the name ${show(name)}.`;
    throw new TidemarkError('UNACCEPTABLE_CREDENTIAL', message);
  }
  const before = image.user(name);
  const missing = remove.find(
    (mechanism) => !before.some((credential) => credential.mechanism === mechanism),
  );
  if (missing !== undefined) {
    const message = `The cluster keeps no password of ${show(name)} for ${missing}.`;
    throw new TidemarkError('RESOURCE_NOT_FOUND', message);
  }
  if (before.length === 0 && image.fields.users.size >= MAX_STORED_USERS) {
    const message = `A cluster can store ${MAX_STORED_USERS} users. Delete one before you add ${show(name)}.`;
    throw new TidemarkError('INVALID_ARGUMENT', message);
  }
  const replaced = [...remove, ...set.map(({ mechanism }) => mechanism)];
  const kept = before.filter(({ mechanism }) => !replaced.includes(mechanism));
  const credentials = [...kept, ...set].sort((one, other) => (one.mechanism < other.mechanism ? -1 : 1));
  return { records: [{ type: 'user', name, credentials }], result: undefined };
}
