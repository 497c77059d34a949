// Runs checks in a worker thread that is connected to a cluster of its process, and posts the findings.
import { parentPort, workerData } from 'node:worker_threads';
import { connect } from '../../src/index.ts';
import { tryAll } from './suite.ts';

const { handle, names, sideBySide } = workerData;
const client = await connect(handle);
parentPort?.postMessage(await tryAll(client, names, sideBySide));
await client.close();
