// A user's first test, in CommonJS. check-production.mjs runs it too.
const { throws } = require('node:assert');
const { bullmq } = require('tidemark/bullmq');
const { createConsole } = require('tidemark/console');
const { startKafka } = require('tidemark/test');

async function run() {
  const kafka = await startKafka({ topics: { greetings: 3 } });
  const bootstrap = kafka.bootstrap.split(',');
  if (bootstrap.length !== kafka.brokers.length) throw new Error(`wrong addresses: ${kafka.bootstrap}`);
  console.log(`a test has started ${kafka.brokers.length} brokers`);
  const page = await createConsole(kafka.cluster).fetch(new Request('http://localhost/'));
  if (!(await page.text()).startsWith('<!doctype html>')) throw new Error('the console has no page');
  await kafka.close();
  throws(() => bullmq({ connection: 'redis://localhost' }), { code: 'UNSUPPORTED' });
}

run().catch((error) => {
  console.error(error);
  process.exitCode = 1;
});
