// The headers of all requests and responses. The version of a header follows from the version of the message.
import { int16, int32, nullableString } from './schema/fields.ts';
import { type Api, Schema } from './schema/message.ts';

const API_VERSIONS_KEY = 18;

export const requestHeader = new Schema(
  {
    requestApiKey: int16(),
    requestApiVersion: int16(),
    correlationId: int32(),
    // A broker can read this field even if it does not know the version of the request.
    clientId: nullableString({ neverFlexible: true }),
  },
  { versions: [1, 2], flexibleFrom: 2 },
);

export const responseHeader = new Schema({ correlationId: int32() }, { versions: [0, 1], flexibleFrom: 1 });

export function requestHeaderVersion(api: Api, version: number): number {
  return version < api.flexibleFrom ? 1 : 2;
}

/**
 * A client asks for ApiVersions before it knows the broker's versions, so the header of the answer never
 * changes.
 */
export function responseHeaderVersion(api: Api, version: number): number {
  return version < api.flexibleFrom || api.key === API_VERSIONS_KEY ? 0 : 1;
}
