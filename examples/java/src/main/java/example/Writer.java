package example;

import static java.util.Objects.requireNonNull;

import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import tools.jackson.databind.json.JsonMapper;

/** Writes an order and its event in one transaction. */
final class Writer {
  private static final JsonMapper JSON = new JsonMapper();
  private static final String INSERT = "INSERT INTO orders (id, sku, quantity) VALUES (?, ?, ?)";
  private static final String ENQUEUE =
      """
      SELECT walpost.enqueue(
          aggregate_type => 'order',
          aggregate_id   => ?,
          event_type     => 'OrderPlaced',
          payload        => ?::jsonb)
      """;

  /** Places the order that the arguments describe. */
  void main(String[] args) throws SQLException {
    if (args.length != 3) {
      throw new IllegalArgumentException("usage: Writer ORDER_ID SKU QUANTITY");
    }
    var url = requireNonNull(System.getenv("JDBC_URL"), "set JDBC_URL");
    try (var database = DriverManager.getConnection(url)) {
      database.setAutoCommit(false);
      place(database, new Order(args[0], args[1], Integer.parseInt(args[2])));
    }
  }

  private static void place(Connection database, Order order) throws SQLException {
    try (var insert = database.prepareStatement(INSERT);
        var enqueue = database.prepareStatement(ENQUEUE)) {
      insert.setString(1, order.id());
      insert.setString(2, order.sku());
      insert.setInt(3, order.quantity());
      insert.executeUpdate();

      enqueue.setString(1, order.id());
      enqueue.setString(2, JSON.writeValueAsString(order));
      enqueue.execute();
      database.commit();
    } catch (Exception e) {
      database.rollback();
      throw e;
    }
  }
}
