package example;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNull;

import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;
import tools.jackson.databind.json.JsonMapper;

/** Reserves stock once for each order, however often its event arrives. */
final class Consumer {
  private static final JsonMapper JSON = new JsonMapper();

  /** Consumes until a record fails. */
  void main() throws SQLException {
    var env = System.getenv();
    var config = new Properties();
    config.put("bootstrap.servers", requireNonNull(env.get("KAFKA_BROKERS"), "set KAFKA_BROKERS"));
    config.put("group.id", env.getOrDefault("KAFKA_GROUP", "inventory"));
    config.put("auto.offset.reset", "earliest");
    config.put("enable.auto.commit", false);
    config.put("isolation.level", "read_committed");
    config.put("key.deserializer", StringDeserializer.class);
    config.put("value.deserializer", StringDeserializer.class);
    var url = requireNonNull(env.get("JDBC_URL"), "set JDBC_URL");

    try (var database = DriverManager.getConnection(url);
        var consumer = new KafkaConsumer<String, String>(config)) {
      database.setAutoCommit(false);
      consumer.subscribe(List.of(env.getOrDefault("KAFKA_TOPIC", "outbox.event.order")));
      while (true) {
        for (var record : consumer.poll(Duration.ofSeconds(1))) {
          handle(database, record);
        }
        // The offsets commit last, so a failed record arrives again.
        consumer.commitAsync();
      }
    }
  }

  /** Records the ID and the reservation in one transaction. */
  private static void handle(Connection database, ConsumerRecord<String, String> record)
      throws SQLException {
    var id = header(record, "id");
    try {
      var delivery = receive(database, id);
      if (delivery.equals("first") && header(record, "event_type").equals("OrderPlaced")) {
        reserve(database, JSON.readValue(record.value(), Order.class));
      }
      database.commit();
      IO.println(id + ": " + delivery);
    } catch (Exception e) {
      database.rollback();
      throw e;
    }
  }

  private static String receive(Connection database, String id) throws SQLException {
    try (var query = database.prepareStatement("SELECT walpost_inbox.receive('inventory', ?)")) {
      query.setString(1, id);
      var result = query.executeQuery();
      result.next();
      return result.getString(1);
    }
  }

  private static void reserve(Connection database, Order order) throws SQLException {
    var sql = "INSERT INTO reservations (order_id, sku, quantity) VALUES (?, ?, ?)";
    try (var insert = database.prepareStatement(sql)) {
      insert.setString(1, order.id());
      insert.setString(2, order.sku());
      insert.setInt(3, order.quantity());
      insert.executeUpdate();
    }
  }

  private static String header(ConsumerRecord<?, ?> record, String name) {
    var header = requireNonNull(record.headers().lastHeader(name), "missing header: " + name);
    return new String(header.value(), UTF_8);
  }
}
