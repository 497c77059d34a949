import {
  array,
  bytes,
  int8,
  int16,
  int32,
  int64,
  nullableString,
  nullableStructArray,
  string,
  structArray,
} from '../../rpc/protocol/schema/fields.ts';
import { api } from '../../rpc/protocol/schema/message.ts';

export const saslHandshake = api({
  key: 17,
  name: 'SaslHandshake',
  versions: [0, 1],
  request: { mechanism: string() },
  response: {
    errorCode: int16(),
    mechanisms: array(string()),
  },
});

export const saslAuthenticate = api({
  key: 36,
  name: 'SaslAuthenticate',
  versions: [0, 2],
  flexibleFrom: 2,
  request: { authBytes: bytes() },
  response: {
    errorCode: int16(),
    errorMessage: nullableString(),
    authBytes: bytes(),
    sessionLifetimeMs: int64({ from: 1 }),
  },
});

const aclFilter = {
  resourceTypeFilter: int8(),
  resourceNameFilter: nullableString(),
  patternTypeFilter: int8({ from: 1, default: 3 }),
  principalFilter: nullableString(),
  hostFilter: nullableString(),
  operation: int8(),
  permissionType: int8(),
};

const aclResource = {
  resourceType: int8(),
  resourceName: string(),
  patternType: int8({ from: 1, default: 3 }),
};
const permission = { principal: string(), host: string(), operation: int8(), permissionType: int8() };

export const describeAcls = api({
  key: 29,
  name: 'DescribeAcls',
  versions: [0, 3],
  flexibleFrom: 2,
  request: aclFilter,
  response: {
    throttleTimeMs: int32(),
    errorCode: int16(),
    errorMessage: nullableString(),
    resources: structArray({ ...aclResource, acls: structArray(permission) }),
  },
});

export const createAcls = api({
  key: 30,
  name: 'CreateAcls',
  versions: [0, 3],
  flexibleFrom: 2,
  request: {
    creations: structArray({
      resourceType: int8(),
      resourceName: string(),
      resourcePatternType: int8({ from: 1, default: 3 }),
      ...permission,
    }),
  },
  response: {
    throttleTimeMs: int32(),
    results: structArray({ errorCode: int16(), errorMessage: nullableString() }),
  },
});

export const deleteAcls = api({
  key: 31,
  name: 'DeleteAcls',
  versions: [0, 3],
  flexibleFrom: 2,
  request: { filters: structArray(aclFilter) },
  response: {
    throttleTimeMs: int32(),
    filterResults: structArray({
      errorCode: int16(),
      errorMessage: nullableString(),
      matchingAcls: structArray({
        errorCode: int16(),
        errorMessage: nullableString(),
        ...aclResource,
        ...permission,
      }),
    }),
  },
});

export const describeUserScramCredentials = api({
  key: 50,
  name: 'DescribeUserScramCredentials',
  versions: [0, 0],
  flexibleFrom: 0,
  request: {
    users: nullableStructArray({ name: string() }),
  },
  response: {
    throttleTimeMs: int32(),
    errorCode: int16(),
    errorMessage: nullableString(),
    results: structArray({
      user: string(),
      errorCode: int16(),
      errorMessage: nullableString(),
      credentialInfos: structArray({
        mechanism: int8(),
        iterations: int32(),
      }),
    }),
  },
});

export const alterUserScramCredentials = api({
  key: 51,
  name: 'AlterUserScramCredentials',
  versions: [0, 0],
  flexibleFrom: 0,
  request: {
    deletions: structArray({
      name: string(),
      mechanism: int8(),
    }),
    upsertions: structArray({
      name: string(),
      mechanism: int8(),
      iterations: int32(),
      salt: bytes(),
      saltedPassword: bytes(),
    }),
  },
  response: {
    throttleTimeMs: int32(),
    results: structArray({
      user: string(),
      errorCode: int16(),
      errorMessage: nullableString(),
    }),
  },
});
