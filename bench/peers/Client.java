// Kafka's Java client in one long-lived JVM, so that it is as warm as the brokers: java Client.java BROKERS [KEY=VALUE...]
// Each line of input is "produce TOPIC MILLISECONDS MAX_RECORDS" or "consume TOPIC MILLISECONDS RECORDS_IN_TOPIC".
// Each line of output is "RECORDS FAILED MILLISECONDS".
import java.time.Duration;
import java.util.*;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

public class Client {
  public static void main(String[] args) {
    var properties = new Properties();
    properties.put("bootstrap.servers", args[0]);
    for (int at = 1; at < args.length; at++) properties.put(args[at].split("=")[0], args[at].split("=")[1]);
    var producer = new KafkaProducer<>(properties, new ByteArraySerializer(), new ByteArraySerializer());
    var consumer = new KafkaConsumer<>(properties, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    var value = new byte[256];
    new Random(1).nextBytes(value);
    for (var input = new Scanner(System.in); input.hasNext(); ) {
      String action = input.next(), topic = input.next();
      long durationNs = input.nextLong() * 1_000_000, limit = input.nextLong(), records = 0;
      var partitions = producer.partitionsFor(topic).stream().map(p -> new TopicPartition(topic, p.partition())).toList();
      var failed = new AtomicLong();
      long startNs = System.nanoTime();
      if (action.equals("produce")) {
        Callback count = (metadata, error) -> { if (error != null) failed.incrementAndGet(); };
        for (; records < limit && System.nanoTime() - startNs < durationNs; records++)
          producer.send(new ProducerRecord<>(topic, value), count);
        producer.flush();
      } else {
        consumer.assign(partitions);
        do {
          consumer.seekToBeginning(partitions);
          for (long end = records + limit; records < end; ) {
            int count = consumer.poll(Duration.ofSeconds(30)).count();
            if (count == 0) throw new IllegalStateException((end - records) + " records have not arrived");
            records += count;
          }
        } while (System.nanoTime() - startNs < durationNs);
      }
      System.out.println((records - failed.get()) + " " + failed + " " + (System.nanoTime() - startNs) / 1e6);
    }
    System.exit(0);
  }
}
