// real threads
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { ClientConnection } from '../../../src/engine/broker/api/log-services.ts';
import { ProcessLinks } from '../../../src/engine/broker/process-links.ts';
import { connectTo } from '../../../src/engine/platform/local-socket.ts';
import { SocketPipe } from '../../../src/engine/shared/socket-pipe.ts';
import { until } from '../../threads/fixtures.ts';
import { testWithPosix } from '../../tools/platform.ts';
import { FakeClock } from '../coordinator/environment-fixtures.ts';
import { withDirectory } from '../data-directory/directory-fixtures.ts';

testWithPosix('Unix sockets')(
  'a process gets the last acknowledgement of a closing broker, although it sends again first',
  () =>
    withDirectory(async (root) => {
      let link: ClientConnection | undefined;
      const attach = (attached: ClientConnection) => (link = attached);
      const links = new ProcessLinks({ clock: new FakeClock(), wake: () => undefined, attach } as never);
      await links.listen(join(root, 's'), 'secret');
      const socket = connectTo(join(root, 's'));
      const pipe = new SocketPipe(socket, { onChange: () => undefined, onClose: () => undefined });
      pipe.greet('secret name');
      await until('it is attached', () => link !== undefined);

      link?.respondProduced?.(1, 'NONE', 0);
      link?.flush();
      link?.close();
      links.close();
      pipe.greet('another request');
      await until('the socket has closed', () => socket.destroyed);
      assert.ok(pipe.hasWork());
    }),
);

test.run();
