// The simulator has no sockets, so these functions stand in for a broker's listener.
import type { MessageServer } from '../../../src/cluster/broker/message-server.ts';
import type { Broker } from '../../../src/engine/broker/broker.ts';
import { InFlight } from '../../../src/engine/common/in-flight.ts';
import type { RemoteClient } from '../../../src/rpc/broker/context.ts';
import { serveRequest } from '../../../src/rpc/broker/requests.ts';
import type { Api } from '../../../src/rpc/protocol/schema/message.ts';
import type { Fields, Message, Partially } from '../../../src/rpc/protocol/schema/types.ts';

const LENGTH_PREFIX_BYTES = 4;

export async function serverOf(broker: Broker): Promise<MessageServer> {
  return (await broker.messages.loadExtension()) as MessageServer;
}

/** Serves a request to a coordinator as if it had arrived over TCP. */
export async function requestOverTcp<Q extends Fields, A extends Fields>(
  broker: Broker,
  api: Api<Q, A>,
  version: number,
  request: Partially<Message<Q>>,
): Promise<Message<A>> {
  const server = await serverOf(broker);
  const client: RemoteClient = {
    clientHost: '192.0.2.1',
    principal: 'User:ANONYMOUS',
    cluster: await broker.metadata(),
    waits: new InFlight(),
    admit: () => ({ maxBytes: 65_536, maxElements: 1_000 }),
    mute: () => undefined,
    end: () => undefined,
  };
  return new Promise((resolve) => {
    serveRequest(api.encodeRequest(request, version, { clientId: 'remote' }), server, client, (pieces) =>
      resolve(api.decodeResponse(Buffer.concat(pieces).subarray(LENGTH_PREFIX_BYTES), version)),
    );
    broker.wake();
  });
}
