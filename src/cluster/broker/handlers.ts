import {
  consumerGroupDescribeHandler,
  deleteGroupsHandler,
  describeGroupsHandler,
  heartbeatHandler,
  joinGroupHandler,
  leaveGroupHandler,
  listGroupsHandler,
  syncGroupHandler,
} from '../../groups/broker/handlers.ts';
import {
  offsetCommitHandler,
  offsetDeleteHandler,
  offsetFetchHandler,
  txnOffsetCommitHandler,
} from '../../groups/broker/offset-handlers.ts';
import { listJobsHandler, receiveJobsHandler, settleJobsHandler } from '../../queue/broker/handlers.ts';
import type { RequestHandlers } from '../../rpc/broker/context.ts';
import {
  addOffsetsToTxnHandler,
  addPartitionsToTxnHandler,
  describeTransactionsHandler,
  endTxnHandler,
  initProducerIdHandler,
  listTransactionsHandler,
  writeTxnMarkersHandler,
} from '../../transactions/broker/handlers.ts';

/** The handlers for consumer groups, transactions and queues, which clients in this process use too. */
export const commonHandlers: RequestHandlers = new Map(
  [
    offsetCommitHandler,
    offsetFetchHandler,
    joinGroupHandler,
    heartbeatHandler,
    leaveGroupHandler,
    syncGroupHandler,
    describeGroupsHandler,
    listGroupsHandler,
    deleteGroupsHandler,
    offsetDeleteHandler,
    initProducerIdHandler,
    addPartitionsToTxnHandler,
    addOffsetsToTxnHandler,
    endTxnHandler,
    writeTxnMarkersHandler,
    txnOffsetCommitHandler,
    describeTransactionsHandler,
    listTransactionsHandler,
    consumerGroupDescribeHandler,
    receiveJobsHandler,
    settleJobsHandler,
    listJobsHandler,
  ].map((each) => [each.api.key, each]),
);
