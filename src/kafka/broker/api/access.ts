import { type ErrorCode, errorNumber, TidemarkError } from '../../../engine/common/errors.ts';
import { DEFAULT_ADMIN_TIMEOUT_MS as timeoutMs } from '../../../engine/common/limits.ts';
import type { ScramMechanism } from '../../../engine/common/types.ts';
import { checkAcl, checkAclFilter, matchesFilter } from '../../../engine/core/access/acl.ts';
import { USER_NAME } from '../../../engine/core/metadata/records.ts';
import type { UserDescription } from '../../../engine/shared/admin-requests.ts';
import { asyncHandler, handler, type RemoteContext } from '../../../rpc/broker/context.ts';
import { SCRAM_MECHANISM } from '../../../rpc/protocol/numbers.ts';
import {
  alterUserScramCredentials,
  createAcls,
  deleteAcls,
  describeAcls,
  describeUserScramCredentials,
  saslAuthenticate,
  saslHandshake,
} from '../../protocol/access.ts';
import { aclOf, fieldsOf, filterOf } from '../../protocol/access-messages.ts';
import { MAX_ITERATIONS, MIN_ITERATIONS, scramMechanisms } from '../../security/scram.ts';
import type { ConnectionContext } from '../connection.ts';
import { failure, mapInBatches, resultOf } from './admin-results.ts';
import type { Login } from './login.ts';

const saslHandshakeHandler = handler(
  saslHandshake,
  ({ client: { login }, version }: ConnectionContext, { mechanism }, respond) => {
    const error = login === undefined ? 'ILLEGAL_SASL_STATE' : startLogin(login, mechanism, version);
    respond({ errorCode: errorNumber(error), mechanisms: [...(login?.mechanisms ?? [])] });
  },
);

/**
 * Starts a login. Version 0 of SaslHandshake is rejected, because the client would then send its SASL messages without
 * Kafka's headers. Kafka's clients have not used that version since 2017.
 */
function startLogin(login: Login, mechanism: string, version: number): ErrorCode {
  return version === 0 ? 'UNSUPPORTED' : login.start(mechanism);
}

/** Handles one SASL message of a login. Closes the connection if the login fails. */
const saslAuthenticateHandler = handler(
  saslAuthenticate,
  ({ client, onError }: ConnectionContext, { authBytes }, respond) => {
    const { login } = client;
    if (login === undefined) {
      const errorMessage = 'This broker has no users. Connect without SASL.';
      respond({ errorCode: errorNumber('ILLEGAL_SASL_STATE'), errorMessage });
      return;
    }
    const cancel = (): void => login.cancel();
    client.waits.add(cancel);
    const authenticate = async (): Promise<void> => {
      const { error, message, bytes, lifetimeMs } = await login.authenticate(authBytes);
      client.waits.delete(cancel);
      respond({
        errorCode: errorNumber(error),
        errorMessage: message,
        authBytes: bytes,
        sessionLifetimeMs: lifetimeMs,
      });
      if (error !== 'NONE') client.end();
    };
    authenticate().catch((error) => {
      // The login timed out or was cancelled. Disconnect, because clients then retry, whereas they give up
      // after an error code.
      if (error instanceof TidemarkError) client.end();
      else onError(error);
    });
  },
);

/** Lists the ACLs that match a filter. They are not grouped by resource: each ACL gets a resource entry of its own. */
const describeAclsHandler = asyncHandler(describeAcls, ({ cluster }: RemoteContext, request) =>
  resultOf(async () => {
    const filter = checkAclFilter(filterOf(request));
    const found = cluster.authorizer.acls.filter((acl) => matchesFilter(acl, filter)).map(fieldsOf);
    return { resources: found.map((acl) => ({ ...acl, acls: [acl] })) };
  }),
);

const createAclsHandler = asyncHandler(createAcls, async ({ cluster }: RemoteContext, { creations }) => ({
  results: await mapInBatches(creations, (creation) =>
    resultOf(async () => {
      const acls = [checkAcl(aclOf(creation, creation.resourcePatternType))];
      await cluster.administer({ type: 'create-acls', acls, timeoutMs });
      return {};
    }),
  ),
}));

const deleteAclsHandler = asyncHandler(deleteAcls, async ({ cluster }: RemoteContext, { filters }) => ({
  filterResults: await mapInBatches(filters, (fields) =>
    resultOf(async () => {
      const request = { type: 'delete-acls', filters: [filterOf(fields)], timeoutMs } as const;
      const [deleted] = await cluster.administer(request);
      return { matchingAcls: deleted.map(fieldsOf) };
    }),
  ),
}));

const describeUserScramCredentialsHandler = asyncHandler(
  describeUserScramCredentials,
  ({ cluster }: RemoteContext, { users }) =>
    resultOf(async () => {
      // An empty list means all users, as in Kafka.
      const names = users?.length ? [...new Set(users.map(({ name }) => name))] : undefined;
      const found = await cluster.administer({ type: 'describe-users', names });
      return { results: found.map(resultFor) };
    }),
);

function resultFor({ name: user, credentials }: UserDescription) {
  if (credentials.length === 0)
    return { user, ...failure('RESOURCE_NOT_FOUND', 'The user has no SCRAM credentials.') };
  return {
    user,
    errorCode: errorNumber('NONE'),
    credentialInfos: credentials.map(({ mechanism, iterations }) => ({
      mechanism: SCRAM_MECHANISM[mechanism],
      iterations,
    })),
  };
}

/** Applies the changes of each user atomically. */
const alterUserScramCredentialsHandler = asyncHandler(
  alterUserScramCredentials,
  async ({ cluster }: RemoteContext, { deletions, upsertions }) => {
    const byUser = new Map<string, { upserted: typeof upsertions; deleted: typeof deletions }>();
    const changesOf = (user: string) => {
      const known = byUser.get(user) ?? { upserted: [], deleted: [] };
      byUser.set(user, known);
      return known;
    };
    for (const each of deletions) changesOf(each.name).deleted.push(each);
    for (const each of upsertions) changesOf(each.name).upserted.push(each);
    const results = await mapInBatches([...byUser], async ([user, { upserted, deleted }]) => ({
      user,
      ...(await resultOf(async () => {
        const set = upserted.map(({ mechanism, salt, saltedPassword, iterations }) => {
          checkIterations(iterations);
          // These fields are views of the request's buffer. Copy them, so that only their bytes are sent
          // to the main thread.
          const copies = { salt: new Uint8Array(salt), saltedPassword: new Uint8Array(saltedPassword) };
          return { mechanism: mechanismOf(mechanism), ...copies, iterations };
        });
        const remove = deleted.map((each) => mechanismOf(each.mechanism));
        const changed = [...remove, ...set.map(({ mechanism }) => mechanism)];
        if (new Set(changed).size < changed.length)
          throw new TidemarkError('DUPLICATE_RESOURCE', 'The request changes a password of this user twice.');
        if (!USER_NAME.test(user))
          throw new TidemarkError('UNACCEPTABLE_CREDENTIAL', 'A user needs a name of 1 to 255 characters.');
        await cluster.administer({ type: 'alter-user', name: user, set, remove, timeoutMs });
        return { errorCode: errorNumber('NONE') };
      })),
    }));
    return { results };
  },
);

function mechanismOf(number: number): ScramMechanism {
  const known = scramMechanisms.find((each) => SCRAM_MECHANISM[each] === number);
  if (known !== undefined) return known;
  const message = `There is no mechanism ${number}, only ${scramMechanisms.join(' and ')}.`;
  throw new TidemarkError('UNSUPPORTED_SASL_MECHANISM', message);
}

function checkIterations(iterations: number): void {
  if (iterations >= MIN_ITERATIONS && iterations <= MAX_ITERATIONS) return;
  const message = `A password needs ${MIN_ITERATIONS} to ${MAX_ITERATIONS} iterations; got ${iterations}.`;
  throw new TidemarkError('UNACCEPTABLE_CREDENTIAL', message);
}

export const accessHandlers = [
  saslHandshakeHandler,
  saslAuthenticateHandler,
  describeAclsHandler,
  createAclsHandler,
  deleteAclsHandler,
  describeUserScramCredentialsHandler,
  alterUserScramCredentialsHandler,
];
