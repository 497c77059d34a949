// An application's tests may mock Math.random, so no identity on the channel may depend on it.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { systemPlatform } from '../../../src/engine/platform/system.ts';
import { AttachClient, AttachServer, newClusterHandle } from '../../../src/engine/shared/attach-channel.ts';

const { random } = Math;
const opened: { close(): void }[] = [];

test.before.each(() => {
  Object.assign(Math, { random: () => 0.5 });
});

test.after.each(() => {
  Object.assign(Math, { random });
  for (const each of opened.splice(0)) each.close();
});

function startServer(name: string): AttachServer {
  const server = new AttachServer(systemPlatform, newClusterHandle('id'), (_, text) => `${name}: ${text}`);
  opened.push(server);
  return server;
}

function echoFromNewClient({ handle }: AttachServer, text: string): Promise<string> {
  const client = new AttachClient<{ echo(text: string): string }>(systemPlatform, handle, () => undefined);
  opened.push(client);
  return client.request('echo', text);
}

test('two clients in one thread get their own responses', async () => {
  const server = startServer('s');
  const responses = await Promise.all(['a', 'b'].map((text) => echoFromNewClient(server, text)));
  assert.equal(responses, ['s: a', 's: b']);
});

test('two clusters with the same id serve their own clients', async () => {
  const servers = ['original', 'copy'].map(startServer);
  const responses = await Promise.all(servers.map((server) => echoFromNewClient(server, 'a')));
  assert.equal(responses, ['original: a', 'copy: a']);
});

test.run();
