// All limits in one place. The unit comes last in the name, the reason stands above, and checks at the end
// assert how the limits relate.

const KIB = 1024;
const MIB = 1024 * KIB;

/**
 * How many partitions one chunk of a broker's partition table holds. With a cache line each, that is 64 KiB,
 * so small clusters stay small.
 */
export const PARTITIONS_PER_CHUNK = 1024;

/** A broker's progress row has one cache line for each broker id. */
export const BROKERS_MAX = 128;

/**
 * Each broker is a thread. Ids stay below BROKERS_MAX, even when brokers are added and removed. The id 0
 * means none.
 */
export const BROKERS_A_PROCESS_MAX = 100;

/**
 * Partition ids are indexes of arrays in every broker. This is room for ten thousand topics with many
 * partitions.
 */
export const PARTITIONS_MAX = 1 << 20;

/** A new topic is one entry of the metadata log, which should stay within a few megabytes. */
export const PARTITIONS_A_TOPIC_MAX = 10_000;

/** Ids of idempotent producers are reserved in blocks, so that few producers wait for the metadata log. */
export const PRODUCER_ID_BLOCK = 1_000;

/**
 * The first ids of clusters lie between this number and 2^52, and are this far apart: no cluster will ever
 * hand out as many. Larger numbers would not be exact.
 */
export const PRODUCER_ID_MIN = 2 ** 41;
export const PRODUCER_ID_SPACING = 2 ** 19;

/**
 * How many batches a producer has in flight for a partition, and how many of its latest batches a partition
 * recognises when they are sent again. With Kafka's five, brokers and producers waited for each other.
 */
export const BATCHES_IN_FLIGHT_MAX = 20;

/**
 * How many idempotent producers a partition remembers, at some kilobytes each. Beyond that it forgets those
 * that have not written for longest. If one of them writes again, it is taken for a new one, or gets
 * UNKNOWN_PRODUCER_ID.
 */
export const PRODUCERS_A_PARTITION_MAX = 2_000;

/**
 * A partition remembers idempotent producers for at least as long as they may resend a batch: a forgotten
 * producer could write the same batch twice.
 */
export const PRODUCER_EXPIRATION_MIN_MS = 3_600_000;
export const IDEMPOTENT_DELIVERY_MAX_MS = PRODUCER_EXPIRATION_MIN_MS;

/**
 * Holds a broker's latest appends, from which its followers copy. A follower that lags further behind reads
 * the log.
 */
export const TAIL_RING_BYTES = 8 * MIB;

/**
 * A leader that is this far ahead of a follower accepts no more requests. So followers stay within its tail
 * ring and read it from the CPU cache: with half a ring instead, acks=all took a fifth more CPU time per
 * record. With less, replicas that write files wait for each other.
 */
export const AHEAD_MAX_BYTES = 2 * MIB;

/** How long a leader waits for a follower that makes no progress, before it goes on without it. */
export const THROTTLE_MAX_MS = 500;

/**
 * Holds the requests of one client to one broker. Small enough to stay in a core's cache with the head of the
 * ring.
 */
export const REQUEST_CHANNEL_BYTES = 4 * MIB;

/** Holds the answers of one broker to one client, including the data of reads. */
export const RESPONSE_CHANNEL_BYTES = 4 * MIB;

/** Kafka's default for max.message.bytes, the size of a whole batch. */
export const MESSAGE_DEFAULT_BYTES = MIB + 12;

/**
 * The largest batch of a client in this process, and the largest in a tail ring, where it is one frame.
 * Channels accept frames of up to half their size, rings of up to a quarter.
 */
export const MESSAGE_MAX_BYTES = 2 * MIB - 4 * KIB;

/**
 * The largest batch that a partition may accept. Those above MESSAGE_MAX_BYTES come from clients in other
 * processes, and followers read them from the log.
 */
export const LARGE_MESSAGE_MAX_BYTES = 15 * MIB;

/** The largest answer to a read. It must leave room for acknowledgements in the response channel. */
export const READ_MAX_BYTES = MESSAGE_MAX_BYTES;

/**
 * How much a broker takes from one source in a pass, before it turns to the next, and before a follower
 * writes and reports to its leader. A balance of throughput and latency: a report for each 64 KiB cost
 * acks=all a seventh more CPU time.
 */
export const PASS_BYTES = 512 * KIB;

/**
 * Every batch counts for at least this much in a pass. Each may be the first of its log, whose files take
 * milliseconds to create; a thread that created a thousand of them in one pass would send no heartbeat
 * meanwhile.
 */
export const PASS_BATCH_BYTES = 8 * KIB;

/**
 * A bell is rung after this many published bytes, or at the end of a turn or pass: each ring costs both
 * threads time.
 */
export const RING_EVERY_BYTES = 256 * KIB;

/**
 * How long an idle broker blocks before it returns to its event loop. Waking a blocked thread costs half as
 * much, but its ports and timers wait for this time at most.
 */
export const HOT_WAIT_MS = 1;

/** How often a busy broker lets its event loop run, for ports and timers. */
export const YIELD_EVERY_MS = 2;

/**
 * How often a broker lets its event loop run during a sync. The end of the sync arrives through the event
 * loop, and producers wait for it.
 */
export const YIELD_SYNCING_MS = 0.25;

/** How many syncs of one broker run at once. Node's pool has as many threads. */
export const SYNCS_MAX = 4;

/**
 * The largest answer of a leader to a follower that reads the log, for all partitions together. It bounds the
 * memory of the copy.
 */
export const CATCH_UP_BYTES = 4 * MIB;

/**
 * The largest request of a client in another process. Kafka's default is 100 MiB; its producers send 1 MiB.
 */
export const REQUEST_MAX_BYTES = 16 * MIB;

/** The largest of them without records, and how much more it may have for each partition of the cluster. */
export const PLAIN_REQUEST_MAX_BYTES = 2 * MIB;
export const PLAIN_BYTES_A_PARTITION = KIB;

/** How much the members of one host may keep in the groups of a broker: subscriptions and assignments. */
export const GROUPS_A_HOST_MAX_BYTES = 64 * MIB;

/**
 * Beyond that limit, clients of a host may add committed offsets only at this rate. Brokers keep them for a week, and a
 * consumer needs some hundred bytes for each partition, once.
 */
export const NEW_OFFSETS_BYTES_PER_SECOND = 100 * KIB;

/** The longest name of a group, a member or a transaction. Brokers remember them for days. */
export const NAME_MAX_LENGTH = 1_000;

/**
 * How many topics, partitions and so on a request of a client in another process may name. Each takes some
 * tens of microseconds, and the broker serves nobody else meanwhile.
 */
export const REQUEST_ELEMENTS_MAX = 10_000;

/** How many more for each partition of the cluster: a request may name all of them, with their replicas. */
export const ELEMENTS_A_PARTITION = 8;

/**
 * How many bytes the batches of one request may decompress to before the broker refuses the others for the
 * time being. It decompresses them to check their records, at some 400 MB/s with gzip, and serves no other
 * client meanwhile.
 */
export const UNPACKED_MAX_BYTES = 128 * MIB;

/** After a request whose batches decompress to more than the first, its client pauses, and gets the second. */
export const UNPACKED_FREE_BYTES = 16 * MIB;
export const UNPACKED_BYTES_PER_SECOND = 40 * MIB;

/**
 * The largest size of the records in one answer to a fetch, for all partitions together. They are copied out
 * of the logs.
 */
export const FETCH_RESPONSE_BYTES = 4 * MIB;

/**
 * The largest response to a client of another process. Apache Kafka may be configured for batches of up to
 * 100 MiB. A claimed length alone takes no memory.
 */
export const RESPONSE_MAX_BYTES = 128 * MIB;

/**
 * How many partitions all fetch sessions of a broker may have, at some 250 bytes each. Beyond that, clients
 * name all of their partitions in each request.
 */
export const FETCH_SESSION_PARTITIONS_MAX = 200_000;

/** For how many partitions all requests of a broker may wait together, at a kilobyte each. */
export const WAITING_PARTITIONS_MAX = 100_000;

/**
 * How much a client leaves in the buffer of a connection. More batches wait where they can still be combined.
 */
export const UNSENT_MAX_BYTES = MIB;

/** How many requests of one connection may wait for their answers. Clients send 5 by default. */
export const REQUESTS_IN_FLIGHT_MAX = 100;

/** How many bytes may wait on one connection in either direction before nothing more is read from it. */
export const CONNECTION_BUFFER_BYTES = 2 * MIB;

/**
 * The largest buffer of a connection that is used again, and how many bytes of such buffers a broker keeps while it
 * does not need them.
 */
export const REUSED_BUFFER_BYTES = 4 * MIB;
export const REUSED_BUFFERS_BYTES = 16 * MIB;

/** How many bytes may wait on all connections of a broker together. */
export const LISTENER_BUFFER_BYTES = 256 * MIB;

/** Each connection takes some tens of kilobytes, and a file descriptor. */
export const CONNECTIONS_MAX = 2_000;

/** A log writes this much at once, while it is still in the CPU cache. Less waits for the end of the turn. */
export const WRITE_AT_ONCE_BYTES = 512 * KIB;

/** With less room on its disk, a broker that was offline would soon be so again. */
export const REVIVE_ROOM_MIN_BYTES = 16 * MIB;

/** The smallest segment.bytes. With less, a log would be busy with new segments. */
export const SEGMENT_MIN_BYTES = 16 * KIB;

/** Producer defaults: a batch that is worth a wake-up, and stays within a core's first caches. */
export const BATCH_DEFAULT_BYTES = 128 * KIB;
export const PRODUCER_BUFFER_DEFAULT_BYTES = 32 * MIB;

/** Sends that wait for room hold copies of their records, so their number is bounded too. */
export const PRODUCER_WAITING_RECORDS_MAX = 100_000;

/** How long a batch is retried before its sends fail; Kafka's delivery.timeout.ms. */
export const DELIVERY_TIMEOUT_DEFAULT_MS = 120_000;

/**
 * How long a leader waits for a batch to be committed before it answers REQUEST_TIMED_OUT; Kafka's
 * request.timeout.ms.
 */
export const REQUEST_TIMEOUT_DEFAULT_MS = 30_000;

/** How much longer a client waits for that answer before it sends the batch again. */
export const REQUEST_GRACE_MS = 1_000;

/** The longest delay of a job: a hundred years, so that sums of times stay exact. */
export const JOB_DELAY_MAX_MS = 100 * 365 * 24 * 3_600_000;

/** The longest lease, and the longest attempt: the largest value of a timer, and of a word in a request. */
export const JOB_LEASE_MAX_MS = 2 ** 31 - 1;

/** How often a job may be tried at most. */
export const JOB_ATTEMPTS_MAX = 1_000_000;

/** The priority of the most urgent jobs; 0 is that of all others. */
export const JOB_PRIORITY_MAX = 9;

/** The longest id with which a job is sent only once. Leaders log many of them together. */
export const JOB_DEDUPE_ID_MAX_BYTES = 1_000;

/** How long a send may wait for room in the producer's buffer; Kafka's max.block.ms. */
export const MAX_BLOCK_DEFAULT_MS = 60_000;

/**
 * How long a rename waits for others before the directory is synced, if no request depends on it. Such a sync
 * may also write everything that the files have gained since.
 */
export const SETTLE_NAMES_MS = 50;

/**
 * How many files the logs of one broker keep open: enough for a thousand busy partitions and their next
 * segments. If the process may not open that many, its brokers share what it may.
 */
export const OPEN_FILES_MAX = 2_500;

/** How often a broker writes its checkpoint files; Kafka's interval for its high watermark. */
export const CHECKPOINT_EVERY_MS = 5_000;

/**
 * The indexes of sealed segments are written once the segments reach this many bytes, the size of this many
 * full segments, or this number. Below that the next start scans the log again, which takes milliseconds;
 * writing indexes takes three new files for each segment, and small logs delete their segments before they
 * would be of use.
 */
export const STORED_FROM_BYTES = 16 * MIB;
export const STORED_FROM_FULL = 3;
export const STORED_FROM_SEGMENTS = 8;

/**
 * After an unclean end a broker scans up to this much of a log itself, in some tens of milliseconds. Larger
 * scans go to the thread pool, whose first thread takes as long to start.
 */
export const SCAN_HERE_MAX_BYTES = 32 * MIB;

/**
 * How often a broker looks for logs to compact and segments to check. Kafka's cleaner pauses for 15 seconds.
 */
export const MAINTENANCE_EVERY_MS = 10_000;

/**
 * Bounds the reads of a compaction to a tenth of its full speed, so that it takes little from the disk and
 * the CPU.
 */
export const COMPACTION_BYTES_PER_SECOND = 64 * MIB;

/**
 * Memory for the keys of one compaction run: about a million short keys. A log with more takes several runs.
 */
export const COMPACTION_MAP_BYTES = 32 * MIB;

/** A sealed segment is checked at most once a day. At this rate a broker checks 1.3 terabytes a day. */
export const SCRUB_INTERVAL_MS = 24 * 60 * 60 * 1000;
export const SCRUB_BYTES_PER_SECOND = 16 * MIB;

/** How often a broker sends a heartbeat, which costs a wake-up of some tens of microseconds. */
export const HEARTBEAT_EVERY_MS = 200;

/** How often a broker checks that its directory still exists, and that no other process has taken it. */
export const HOME_LOOK_MS = 250;

/**
 * How often each thread touches the lock of its data directory, so that other machines see that its holder
 * lives.
 */
export const LOCK_TOUCH_MS = 2_000;
/** A holder on another machine that has not touched its lock for this long counts as dead. */
export const LOCK_SILENCE_MS = 10_000;
/**
 * A thread that writes checks this often whether the lock is still ours, which takes 20 µs. A new holder waits
 * for this time before it opens the files.
 */
export const LOCK_TRUST_MS = 5;

/** How long opening a data directory waits for a host that is missing or does not answer. */
export const HOST_TIMEOUT_DEFAULT_MS = 10_000;

/** The longest first message to a host, before a process has shown that it may use the directory. */
export const HELLO_MAX_BYTES = 16 * KIB;

/** How much of its messages may wait for a connected process, and the longest question of one. */
export const HOST_MESSAGES_MAX_BYTES = 64 * MIB;

/** How often a leader checks for expired requests and for followers that lag behind. */
export const TICK_EVERY_MS = 200;

/**
 * A broker that has sent no heartbeat for this long is fenced. Kafka waits nine seconds, because networks
 * lose messages. Within a process, heartbeats are late only if the machine is overloaded: with 3 to 20
 * brokers under load, and about 30 threads that wanted two cores, the latest came 1.9 seconds after the one
 * before.
 */
export const BROKER_SESSION_MS = 2_000;
/** The shortest session that can be set. It has room for two heartbeats. */
export const BROKER_SESSION_MIN_MS = 500;

/** The time of each call to a disk that was made slow, as on a busy hard disk. */
export const SLOW_DISK_MS = 20;

/** How long a closing broker may take to sync its logs. */
export const BROKER_STORE_TIMEOUT_MS = 60_000;

/** How long a broker thread may take to start or to end before the cluster gives up on it. */
export const BROKER_START_TIMEOUT_MS = 15_000;
export const BROKER_STOP_TIMEOUT_MS = 5_000;

/** How long a broker thread whose files are closed may take to end by itself. */
export const BROKER_EXIT_TIMEOUT_MS = 1_000;

/** How long a stopping broker waits for others to take over its partitions. */
export const SHUT_DOWN_LIMIT_MS = 2_000;

/** How long a control request to a broker thread may take, such as attaching a client. */
export const CONTROL_TIMEOUT_MS = 30_000;

/** The default timeoutMs of admin requests; Kafka's request.timeout.ms. */
export const ADMIN_TIMEOUT_DEFAULT_MS = 30_000;

function assertLimits(): void {
  const relations: [boolean, string][] = [
    [
      IDEMPOTENT_DELIVERY_MAX_MS <= PRODUCER_EXPIRATION_MIN_MS,
      'a partition remembers a producer for as long as it retries',
    ],
    [Number.isInteger(Math.log2(PARTITIONS_PER_CHUNK)), 'a mask finds a partition in its chunk'],
    [BROKERS_A_PROCESS_MAX < BROKERS_MAX, 'every broker of a process has a line in a progress row'],
    [LARGE_MESSAGE_MAX_BYTES < REQUEST_MAX_BYTES, 'the largest batch fits a request'],
    [MESSAGE_MAX_BYTES * 2 <= REQUEST_CHANNEL_BYTES, 'two of the largest batches fit a request channel'],
    [READ_MAX_BYTES * 2 <= RESPONSE_CHANNEL_BYTES, 'two of the largest answers fit a response channel'],
    [
      MESSAGE_MAX_BYTES * 4 <= TAIL_RING_BYTES,
      'the largest batch is within what a tail ring takes, a quarter of it',
    ],
    [
      2 * AHEAD_MAX_BYTES + MESSAGE_MAX_BYTES <= TAIL_RING_BYTES,
      'a leader that waits is far from lapping a follower',
    ],
    [MESSAGE_DEFAULT_BYTES <= MESSAGE_MAX_BYTES, 'the default message bound is within the largest'],
    [BATCH_DEFAULT_BYTES <= MESSAGE_DEFAULT_BYTES, "a producer's batch is a message a topic takes"],
    [5 * HEARTBEAT_EVERY_MS <= BROKER_SESSION_MS, 'a few late heartbeats do not fence a broker'],
    [4 * LOCK_TOUCH_MS <= LOCK_SILENCE_MS, 'a few late touches do not cost the lock'],
    [MESSAGE_MAX_BYTES <= CATCH_UP_BYTES, 'a follower can catch up by at least one batch an answer'],
  ];
  for (const [holds, sentence] of relations) {
    if (!holds) throw new Error(`limits: ${sentence}`);
  }
}
assertLimits();
