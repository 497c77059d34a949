import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Encoder, writeText } from '../../../src/queue/core/codec.ts';

test('text is encoded as its bytes are, whatever its length and the room that is left', () => {
  for (const character of ['a', 'é', '€', '😀', '\ud800'])
    for (const count of [
      0, 1, 15, 16, 31, 32, 63, 64, 65, 2_047, 2_048, 2_730, 4_095, 4_096, 8_187, 8_191, 8_192,
    ]) {
      const text = character.repeat(count);
      const expected = new Encoder().data(Buffer.from(text)).written;
      for (const spare of [-5, -4, -3, -2, -1, 0, 1, 2, 3, 4, 5, 50_000]) {
        const size = Math.max(0, expected.length + spare);
        assert.ok(new Encoder(size).data(text).written.equals(expected), `${count} ${character} ${spare}`);
        const bytes = Buffer.alloc(size);
        if (spare >= 0) assert.ok(bytes.subarray(0, writeText(bytes, 0, text)).equals(expected));
      }
    }
});

test.run();
