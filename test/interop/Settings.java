// Tries the settings that Apache Kafka's ConfigDefs declare on two clusters, and prints one line for each trial: its
// kind, the setting, the value, and the answers of both. Nothing is changed, apart from one topic that is created.
import java.math.BigInteger;
import java.util.*;
import java.util.concurrent.ExecutionException;
import java.util.function.Function;
import java.util.regex.Pattern;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.ConfigDef.ConfigKey;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.server.config.AbstractKafkaConfig;
import org.apache.kafka.server.config.DynamicBrokerConfig;
import org.apache.kafka.storage.internals.log.LogConfig;

class Settings {
  static final ConfigResource TOPIC = new ConfigResource(ConfigResource.Type.TOPIC, "settings");
  static final ConfigResource BROKER = new ConfigResource(ConfigResource.Type.BROKER, "1");
  static final ConfigResource ALL_BROKERS = new ConfigResource(ConfigResource.Type.BROKER, "");
  static List<Admin> admins;

  public static void main(String[] addresses) throws Exception {
    admins = Arrays.stream(addresses).map(address -> Admin.create(Map.of("bootstrap.servers", address))).toList();
    for (var admin : admins) admin.createTopics(List.of(new NewTopic(TOPIC.name(), 1, (short) 1))).all().get();

    for (var key : publicKeys(LogConfig.configKeys()))
      for (var value : valuesOf(key)) {
        var topic = new NewTopic("new", 1, (short) 1).configs(Map.of(key.name, value));
        var options = new CreateTopicsOptions().validateOnly(true);
        ask("create topic", key, value, admin -> admin.createTopics(List.of(topic), options).all());
        alter("alter topic", TOPIC, key, value);
      }

    var modes = DynamicBrokerConfig.dynamicConfigUpdateModes();
    for (var key : publicKeys(AbstractKafkaConfig.CONFIG_DEF.configKeys())) {
      var values = valuesOf(key);
      var mode = modes.getOrDefault(key.name, "read-only");
      // Most settings are only read at the start, where their ConfigDef judges them.
      for (var value : values) print("start", key.name, value, isValid(key, value) ? "NONE" : "INVALID_CONFIG");
      var valid = values.stream().filter(value -> isValid(key, value)).limit(1).toList();
      for (var value : mode.equals("cluster-wide") ? values : valid) alter("alter all brokers", ALL_BROKERS, key, value);
      for (var value : mode.equals("per-broker") ? values : valid) alter("alter broker", BROKER, key, value);
    }

    describe("describe topic", TOPIC);
    describe("describe broker", BROKER);
    for (var admin : admins) admin.close();
  }

  static List<ConfigKey> publicKeys(Map<String, ConfigKey> keys) {
    return new TreeMap<>(keys).values().stream().filter(key -> !key.internalConfig).toList();
  }

  /** The default, the values at both sides of each edge, and some of the wrong type. */
  static Set<String> valuesOf(ConfigKey key) {
    var values = new LinkedHashSet<String>();
    if (key.hasDefault() && key.defaultValue != null) values.add(ConfigDef.convertToString(key.defaultValue, key.type));
    var validator = key.validator == null ? "" : key.validator.toString();
    switch (key.type) {
      case BOOLEAN -> values.addAll(List.of("true", "FALSE", "yes"));
      case DOUBLE -> values.addAll(List.of("0", "1", "5e-1", "-0.01", "1.01", "half"));
      case SHORT, INT, LONG -> {
        var bits = key.type == ConfigDef.Type.SHORT ? 15 : key.type == ConfigDef.Type.INT ? 31 : 63;
        var edges = new ArrayList<BigInteger>();
        Pattern.compile("-?\\d+").matcher(validator).results().forEach(edge -> edges.add(new BigInteger(edge.group())));
        if (edges.isEmpty()) edges.add(BigInteger.ZERO);
        for (var edge : edges) for (var step : List.of(0, 1, -1)) values.add(edge.add(BigInteger.valueOf(step)).toString());
        var limit = BigInteger.ONE.shiftLeft(bits);
        values.addAll(List.of(limit.subtract(BigInteger.ONE).toString(), limit.toString(), "1.5"));
      }
      default -> {
        var choices = Pattern.compile("\\[([\\w, -]+)\\]").matcher(validator);
        if (choices.find()) values.addAll(List.of(choices.group(1).split(", ")));
        if (key.name.endsWith(".throttled.replicas")) values.addAll(List.of("*", "0:1,1:2", "0:1,*"));
        if (key.name.endsWith("cleanup.policy")) values.addAll(List.of("delete, compact", "delete,delete", "delete,"));
        values.addAll(List.of("nonsense", ""));
      }
    }
    return values;
  }

  static boolean isValid(ConfigKey key, String value) {
    try {
      new ConfigDef().define(key.name, key.type, ConfigDef.NO_DEFAULT_VALUE, key.validator, key.importance, "")
          .parse(Map.of(key.name, value));
      return true;
    } catch (RuntimeException invalid) {
      return false;
    }
  }

  static void alter(String kind, ConfigResource resource, ConfigKey key, String value) throws Exception {
    var change = new AlterConfigOp(new ConfigEntry(key.name, value), AlterConfigOp.OpType.SET);
    var options = new AlterConfigsOptions().validateOnly(true);
    ask(kind, key, value, admin -> admin.incrementalAlterConfigs(Map.of(resource, List.of(change)), options).all());
  }

  static void ask(String kind, ConfigKey key, String value, Function<Admin, KafkaFuture<Void>> call) throws Exception {
    var cells = new ArrayList<>(List.of(kind, key.name, value));
    var messages = new ArrayList<String>();
    for (var answer : admins.stream().map(call).toList()) {
      try {
        answer.get();
        cells.add("NONE");
      } catch (ExecutionException error) {
        cells.add(Errors.forException(error.getCause()).name());
        messages.add(String.valueOf(error.getCause().getMessage()).replaceAll("\\s+", " "));
      }
    }
    cells.add(String.join(" / ", messages));
    print(cells.toArray(String[]::new));
  }

  static void describe(String kind, ConfigResource resource) throws Exception {
    var configs = new ArrayList<Config>();
    for (var admin : admins) configs.add(admin.describeConfigs(List.of(resource)).all().get().get(resource));
    Map<String, Function<ConfigEntry, Object>> fields = Map.of(
        "value", ConfigEntry::value, "source", ConfigEntry::source, "type", ConfigEntry::type,
        "sensitive", ConfigEntry::isSensitive, "read-only", ConfigEntry::isReadOnly);
    for (var expected : configs.get(0).entries()) {
      var found = configs.get(1).get(expected.name());
      fields.forEach((field, get) -> {
        // The node was started with a few settings.
        if (!expected.isDefault() && (field.equals("value") || field.equals("source"))) return;
        print(kind, expected.name(), field, "" + get.apply(expected), found == null ? "missing" : "" + get.apply(found));
      });
    }
  }

  static void print(String... cells) {
    System.out.println(String.join("\t", cells));
  }
}
