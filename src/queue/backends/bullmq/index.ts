// The entry point 'tidemark/bullmq'.

export { type BullMQOptions, bullmq } from './backend.ts';
