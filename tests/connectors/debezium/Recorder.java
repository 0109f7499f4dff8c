import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.apicurio.registry.utils.converter.avro.AvroData;
import io.debezium.embedded.Connect;
import io.debezium.engine.DebeziumEngine;
import io.debezium.transforms.ExtractNewRecordState;
import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.DriverManager;
import java.sql.Statement;
import java.util.*;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.EncoderFactory;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.json.JsonConverter;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.storage.SimpleHeaderConverter;

/** Runs Debezium on the PostgreSQL at a port, and prints the recording that the script `record` describes. */
public class Recorder {
  static final String PASSWORD = "s3cr3t-passw0rd";
  static final String MODE = "delete.tombstone.handling.mode";
  /** The settings of ExtractNewRecordState for each flattened shape. */
  static final Map<String, Map<String, String>> FLATTENED = new TreeMap<>(Map.of(
      "flat", Map.of(),
      "flat-header", Map.of("add.headers", "op"),
      "flat-rewrite", Map.of(MODE, "rewrite", "add.fields", "op"),
      "flat-rewrite-tombstone", Map.of(MODE, "rewrite-with-tombstone"),
      "flat-to-tombstone", Map.of(MODE, "delete-to-tombstone", "add.fields", "op")));
  static final ObjectMapper JSON = new ObjectMapper();
  static final AvroData AVRO = new AvroData(100);
  static final List<String> avroSchemas = new ArrayList<>();

  public static void main(String[] arguments) throws Exception {
    Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
      error.printStackTrace();
      Runtime.getRuntime().halt(1);
    });
    var url = "jdbc:postgresql://127.0.0.1:" + arguments[0] + "/postgres?sslmode=disable";
    var sql = DriverManager.getConnection(url, "grid", PASSWORD).createStatement();
    var records = capture(sql, arguments[0]);
    var output = JSON.createObjectNode();
    var topics = output.putObject("topics");
    for (var record : records) append(topics, "plain", record);
    for (var shape : FLATTENED.entrySet()) {
      var flatten = new ExtractNewRecordState<SourceRecord>();
      flatten.configure(shape.getValue());
      for (var record : records) append(topics, shape.getKey(), flatten.apply(copy(record)));
    }
    output.set("schemas", JSON.valueToTree(avroSchemas));
    var tables = output.putObject("tables");
    for (var table : List.of("customers", "payments", "documents", "types", "emptied")) {
      var rows = sql.executeQuery("select json_agg(t order by id) from " + table + " t");
      rows.next();
      tables.set(table, JSON.readTree(rows.getString(1)));
    }
    System.out.write(JSON.writerWithDefaultPrettyPrinter().writeValueAsBytes(output));
    System.exit(0);
  }

  static List<SourceRecord> capture(Statement sql, String port) throws Exception {
    sql.execute(Files.readString(Path.of("before.sql")));
    var settings = new Properties();
    settings.putAll(Map.of(
        "database.hostname", "127.0.0.1", "database.port", port, "database.dbname", "postgres",
        "database.user", "grid", "database.password", PASSWORD, "database.sslmode", "disable"));
    settings.putAll(Map.of(
        "name", "recorder", "topic.prefix", "shop", "plugin.name", "pgoutput", "skipped.operations", "none",
        "connector.class", "io.debezium.connector.postgresql.PostgresConnector",
        "offset.storage", "org.apache.kafka.connect.storage.MemoryOffsetBackingStore"));
    var queue = new LinkedBlockingQueue<SourceRecord>();
    var engine = DebeziumEngine.create(Connect.class).using(settings).notifying(event -> queue.add(event.value()));
    engine.using((isSuccess, message, error) -> error.printStackTrace());
    new Thread(engine.build()).start();
    var records = new ArrayList<SourceRecord>();
    while (true) {
      var record = queue.poll(1, TimeUnit.MINUTES);
      if (record == null) throw new IllegalStateException("Debezium has stopped");
      if (records.isEmpty()) sql.execute(Files.readString(Path.of("changes.sql")));
      records.add(record);
      if (record.topic().equals("shop.message")) return records;
    }
  }

  /** A copy with its own headers, since the transformation adds to those of its input. */
  static SourceRecord copy(SourceRecord r) {
    return r.newRecord(r.topic(), null, r.keySchema(), r.key(), r.valueSchema(), r.value(), null, r.headers().duplicate());
  }

  static void append(ObjectNode topics, String shape, SourceRecord record) throws Exception {
    if (record == null) return;
    var table = record.topic().substring(record.topic().lastIndexOf('.') + 1);
    for (var format : List.of("json", "schemaless", "avro")) {
      ArrayNode topic = topics.withArray(table + "." + shape + "." + format);
      var entry = topic.addObject();
      entry.put("key", latin1(serialize(format, record.keySchema(), record.key())));
      entry.put("value", latin1(serialize(format, record.valueSchema(), record.value())));
      var headers = entry.putObject("headers");
      for (var header : record.headers()) {
        var value = new SimpleHeaderConverter().fromConnectHeader(record.topic(), header.key(), header.schema(), header.value());
        headers.put(header.key(), latin1(value));
      }
    }
  }

  static byte[] serialize(String format, Schema schema, Object value) throws Exception {
    if (format.equals("avro")) return value == null ? null : avro(schema, value);
    var converter = new JsonConverter();
    converter.configure(Map.of("schemas.enable", format.equals("json")), false);
    return converter.fromConnectData("", schema, value);
  }

  /** The schema and datum of Apicurio's converter, written by Apache Avro after Confluent's prefix. */
  static byte[] avro(Schema schema, Object value) throws Exception {
    var avroSchema = AVRO.fromConnectSchema(schema);
    if (!avroSchemas.contains(avroSchema.toString())) avroSchemas.add(avroSchema.toString());
    var bytes = new ByteArrayOutputStream();
    bytes.write(ByteBuffer.allocate(5).put((byte) 0).putInt(avroSchemas.indexOf(avroSchema.toString()) + 1).array());
    var encoder = EncoderFactory.get().directBinaryEncoder(bytes, null);
    new GenericDatumWriter<>(avroSchema).write(AVRO.fromConnectData(schema, value), encoder);
    return bytes.toByteArray();
  }

  static String latin1(byte[] bytes) {
    return bytes == null ? null : new String(bytes, StandardCharsets.ISO_8859_1);
  }
}
