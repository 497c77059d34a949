// Subscribes with a pattern that the broker resolves (KIP-848), and prints the topics of the first records.
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.common.serialization.StringDeserializer;

class PatternConsumer {
  /** The arguments are the servers, the pattern, and the number of topics to wait for. */
  public static void main(String[] args) {
    Map<String, Object> options = Map.of("bootstrap.servers", args[0], "group.id", "g", "group.protocol", "consumer",
      "auto.offset.reset", "earliest");
    var topics = new TreeSet<String>();
    try (var consumer = new KafkaConsumer<>(options, new StringDeserializer(), new StringDeserializer())) {
      consumer.subscribe(new SubscriptionPattern(args[1]));
      while (topics.size() < Integer.parseInt(args[2]))
        consumer.poll(Duration.ofMillis(100)).forEach(record -> topics.add(record.topic()));
    }
    System.out.print(String.join(" ", topics));
  }
}
