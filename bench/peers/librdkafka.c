// Callers that share one librdkafka producer, each with one record at a time: librdkafka BROKERS CALLERS RECORD_BYTES
// Each line of input is "produce TOPIC MILLISECONDS MAX_RECORDS KEY=VALUE...".
// Each line of output is "RECORDS FAILED REQUESTS MILLISECONDS LATENCY...", with the latencies of some callers.
#include <librdkafka/rdkafka.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define SAMPLE_EVERY 16
#define MAX_SAMPLES (1 << 20)
#define MAX_PRODUCERS 16
#define PRODUCE_API_KEY 0

typedef struct {
  int is_sampled;
  double called_ms;
} caller_t;

static rd_kafka_topic_t *topic;
static char *value;
static size_t value_bytes;
static long acknowledged, failed, pending, max_records, samples;
static atomic_long requests;
static double end_ms, latencies_ms[MAX_SAMPLES];

static double now_ms(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1e3 + now.tv_nsec / 1e6;
}

static void fail(const char *message) {
  fprintf(stderr, "librdkafka: %s\n", message);
  exit(1);
}

static void send_record(caller_t *caller) {
  char key[32];
  int key_bytes = snprintf(key, sizeof key, "key-%ld%ld", random(), random());
  caller->called_ms = now_ms();
  if (rd_kafka_produce(topic, RD_KAFKA_PARTITION_UA, RD_KAFKA_MSG_F_COPY, value, value_bytes, key, key_bytes, caller))
    fail(rd_kafka_err2str(rd_kafka_last_error()));
  pending++;
}

static void on_delivery(rd_kafka_t *producer, const rd_kafka_message_t *message, void *opaque) {
  caller_t *caller = message->_private;
  double responded_ms = now_ms();
  pending--;
  if (message->err) failed++;
  else acknowledged++;
  if (caller->is_sampled && samples < MAX_SAMPLES) latencies_ms[samples++] = responded_ms - caller->called_ms;
  if (responded_ms < end_ms && acknowledged < max_records) send_record(caller);
}

static rd_kafka_resp_err_t on_request_sent(rd_kafka_t *producer, int socket, const char *broker, int32_t broker_id,
    int16_t api_key, int16_t version, int32_t correlation_id, size_t bytes, void *opaque) {
  if (api_key == PRODUCE_API_KEY) requests++;
  return RD_KAFKA_RESP_ERR_NO_ERROR;
}

static rd_kafka_resp_err_t on_new(rd_kafka_t *producer, const rd_kafka_conf_t *conf, void *opaque, char *error, size_t bytes) {
  return rd_kafka_interceptor_add_on_request_sent(producer, "bench", on_request_sent, NULL);
}

// Returns the producer with these settings, which stays connected between its rounds.
static rd_kafka_t *producer_with(const char *brokers, const char *settings) {
  static struct { char *settings; rd_kafka_t *producer; } known[MAX_PRODUCERS];
  int at = 0;
  for (; known[at].producer; at++)
    if (strcmp(known[at].settings, settings) == 0) return known[at].producer;
  if (at == MAX_PRODUCERS - 1) fail("there are too many settings");

  // Lower the log level, because librdkafka would report each old topic that the benchmark deletes.
  char error[512], all[1024];
  snprintf(all, sizeof all, "bootstrap.servers=%s acks=all socket.nagle.disable=true log_level=2 %s", brokers, settings);
  rd_kafka_conf_t *conf = rd_kafka_conf_new();
  for (char *key = strtok(all, "= "); key; key = strtok(NULL, "= "))
    if (rd_kafka_conf_set(conf, key, strtok(NULL, " "), error, sizeof error)) fail(error);
  rd_kafka_conf_set_dr_msg_cb(conf, on_delivery);
  rd_kafka_conf_interceptor_add_on_new(conf, "bench", on_new, NULL);
  known[at].settings = strdup(settings);
  known[at].producer = rd_kafka_new(RD_KAFKA_PRODUCER, conf, error, sizeof error);
  if (!known[at].producer) fail(error);
  return known[at].producer;
}

int main(int argc, char **argv) {
  if (argc != 4) fail("the arguments are BROKERS CALLERS RECORD_BYTES");
  char name[256], settings[256];
  int count = atoi(argv[2]);
  caller_t *callers = calloc(count, sizeof *callers);
  value_bytes = atoi(argv[3]);
  value = malloc(value_bytes);
  for (size_t at = 0; at < value_bytes; at++) value[at] = random();

  for (double duration_ms; scanf(" produce %255s %lf %ld %255[^\n]", name, &duration_ms, &max_records, settings) == 4;) {
    rd_kafka_t *producer = producer_with(argv[1], settings);
    topic = rd_kafka_topic_new(producer, name, NULL);
    // Without this request, the first records of a new topic wait up to a second for its metadata.
    const struct rd_kafka_metadata *metadata;
    if (rd_kafka_metadata(producer, 0, topic, &metadata, 30000)) fail("no broker has described the topic");
    rd_kafka_metadata_destroy(metadata);

    acknowledged = failed = samples = requests = 0;
    double start_ms = now_ms();
    end_ms = start_ms + duration_ms;
    for (int at = 0; at < count; at++) {
      callers[at].is_sampled = at % SAMPLE_EVERY == 0;
      send_record(&callers[at]);
    }
    while (pending > 0) rd_kafka_poll(producer, 100);
    printf("%ld %ld %ld %.3f", acknowledged, failed, (long) requests, now_ms() - start_ms);
    for (long at = 0; at < samples; at++) printf(" %.3f", latencies_ms[at]);
    printf("\n");
    fflush(stdout);
    rd_kafka_topic_destroy(topic);
  }
  return 0;
}
