// Formats and starts one node of Apache Kafka for each properties file. In one JVM, they share the work of starting.
import kafka.server.KafkaConfig;
import kafka.server.KafkaRaftServer;
import kafka.tools.StorageTool;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.Utils;

class KafkaCluster {
  /** Any 16 bytes, as base64url. */
  static final String CLUSTER_ID = "dGlkZW1hcmstaW50ZXJvcA";

  public static void main(String[] files) throws Exception {
    Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
      error.printStackTrace();
      Runtime.getRuntime().halt(1);
    });
    for (var file : files) {
      StorageTool.execute(new String[] {"format", "--ignore-formatted", "-t", CLUSTER_ID, "-c", file}, System.out);
      new KafkaRaftServer(KafkaConfig.fromProps(Utils.loadProps(file)), Time.SYSTEM).startup();
    }
    System.out.println("All nodes have started.");
  }
}
