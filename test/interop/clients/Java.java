// Kafka's own client, as other-clients.ts tries it: each line of the input is a call, and gets a line with the result.
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.*;

class Java {
  static String servers;
  static Work work;
  static final List<String> received = new java.util.concurrent.CopyOnWriteArrayList<>();

  public static void main(String[] args) throws Exception {
    servers = args[0];
    var lines = new Scanner(System.in);
    try (var admin = Admin.create(with(Map.of()))) {
      while (lines.hasNextLine()) {
        var words = List.of(lines.nextLine().split("\t"));
        System.out.println(String.join("\t", call(admin, words.get(0), words.subList(1, words.size()))));
      }
    }
  }

  static Map<String, Object> with(Map<String, Object> options) {
    var all = new HashMap<>(options);
    all.put("bootstrap.servers", servers);
    return all;
  }

  static List<String> call(Admin admin, String call, List<String> words) throws Exception {
    var topic = words.isEmpty() ? "" : words.get(0);
    switch (call) {
      case "write": write(topic, words.get(1), words.get(2), words.subList(3, words.size())); break;
      case "transact": transact(topic, words.get(1), words.get(2)); break;
      case "read": return read(topic, words.get(1), Integer.parseInt(words.get(2)));
      case "create": admin.createTopics(List.of(new NewTopic(topic, Optional.empty(), Optional.empty()))).all().get(); break;
      case "delete": admin.deleteTopics(List.of(topic)).all().get(); break;
      case "begin": work = new Work(topic, words.get(1)); break;
      case "listen": listen(topic, words.get(1)); break;
      case "received": return List.copyOf(received);
      case "progress": return work.progress();
      case "end": return work.end();
      case "groups": return admin.listConsumerGroups().all().get().stream().map(group -> group.groupId()).toList();
      case "topics": return topics(topic, words.subList(1, words.size()));
      case "configure":
        var change = new AlterConfigOp(new ConfigEntry(words.get(1), words.get(2)), AlterConfigOp.OpType.SET);
        var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
        admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).all().get();
    }
    return List.of();
  }

  static List<String> topics(String limitMs, List<String> settings) {
    var options = new HashMap<String, Object>(Map.of("default.api.timeout.ms", limitMs, "request.timeout.ms", limitMs));
    for (var each : settings) options.put(each.substring(0, each.indexOf('=')), each.substring(each.indexOf('=') + 1));
    var result = new ArrayList<String>();
    try (var admin = Admin.create(options)) {
      result.add("topics");
      result.addAll(admin.listTopics().names().get());
    } catch (Exception error) {
      var reason = new StringBuilder();
      for (Throwable each = error; each != null; each = each.getCause()) reason.append(each.getMessage()).append(" ");
      return List.of("rejected", reason.toString().replaceAll("\\s+", " "));
    }
    return result;
  }

  static void write(String topic, String codec, String idempotent, List<String> values) throws Exception {
    var options = with(Map.of("compression.type", codec, "enable.idempotence", idempotent, "linger.ms", 100));
    try (var producer = new KafkaProducer<>(options, new StringSerializer(), new StringSerializer())) {
      var sent = values.stream().map(value -> producer.send(new ProducerRecord<String, String>(topic, value))).toList();
      for (var each : sent) each.get();
    }
  }

  static void transact(String topic, String aborted, String committed) throws Exception {
    var options = with(Map.of("transactional.id", "test"));
    try (var producer = new KafkaProducer<>(options, new StringSerializer(), new StringSerializer())) {
      producer.initTransactions();
      for (var value : List.of(aborted, committed)) {
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(topic, value)).get();
        if (value.equals(aborted)) producer.abortTransaction();
        else producer.commitTransaction();
      }
    }
  }

  static List<String> read(String topic, String group, int count) {
    var values = new ArrayList<String>();
    var options = with(Map.of("group.id", group, "auto.offset.reset", "earliest", "max.poll.records", count,
      "isolation.level", "read_committed"));
    try (var consumer = new KafkaConsumer<>(options, new StringDeserializer(), new StringDeserializer())) {
      consumer.subscribe(List.of(topic));
      while (values.size() < count) consumer.poll(Duration.ofMillis(100)).forEach(record -> values.add(record.value()));
      consumer.commitSync();
    }
    return values;
  }

  static void listen(String topic, String group) {
    var reader = new Thread(() -> {
      var options = with(Map.of("auto.offset.reset", "earliest"));
      if (!group.equals("-")) options.put("group.id", group);
      try (var consumer = new KafkaConsumer<>(options, new StringDeserializer(), new StringDeserializer())) {
        if (group.equals("-")) consumer.assign(List.of(new org.apache.kafka.common.TopicPartition(topic, 0)));
        else consumer.subscribe(List.of(topic));
        while (true) consumer.poll(Duration.ofMillis(100)).forEach(record -> received.add(record.value()));
      } catch (Exception error) { received.add(error.toString()); }
    });
    reader.setDaemon(true);
    reader.start();
  }

  /** Writes the numbers from 0 on, and reads them in a group, until it is stopped. */
  static class Work {
    final Set<String> read = Collections.synchronizedSet(new HashSet<>());
    final List<String> problems = Collections.synchronizedList(new ArrayList<>());
    final KafkaProducer<String, String> producer =
      new KafkaProducer<>(with(Map.of()), new StringSerializer(), new StringSerializer());
    final Thread writer, reader;
    volatile int written = 0;
    volatile boolean ends = false;

    Work(String topic, String group) {
      writer = new Thread(() -> {
        while (!ends) {
          try {
            producer.send(new ProducerRecord<>(topic, "" + written)).get();
            written++;
          } catch (Exception error) { problems.add("write: " + error); return; }
        }
      });
      reader = new Thread(() -> {
        var options = with(Map.of("group.id", group, "auto.offset.reset", "earliest"));
        try (var consumer = new KafkaConsumer<>(options, new StringDeserializer(), new StringDeserializer())) {
          consumer.subscribe(List.of(topic));
          while (writer.isAlive() || read.size() < written)
            consumer.poll(Duration.ofMillis(100)).forEach(record -> read.add(record.value()));
        } catch (Exception error) { problems.add("read: " + error); }
      });
      writer.start();
      reader.start();
    }

    List<String> progress() {
      return List.of("" + written, "" + read.size(), String.join("; ", problems));
    }

    List<String> end() throws Exception {
      ends = true;
      writer.join();
      reader.join();
      producer.close();
      return progress();
    }
  }
}
