package example;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionTemplate;

/** Publishes an event that Spring Modulith stores, and deletes when its listener has returned. */
@SpringBootApplication
public class Writer {
  /** The event. */
  public record OrderPlaced(int order) {}

  /** Makes Spring Modulith store the event. */
  @TransactionalEventListener
  public void on(OrderPlaced event) {}

  /** Takes the order's number. */
  public static void main(String[] args) {
    System.setProperty("spring.datasource.url", System.getenv("JDBC_URL"));
    System.setProperty("spring.modulith.events.jdbc.schema-initialization.enabled", "true");
    System.setProperty("spring.modulith.events.completion-mode", "delete");
    try (var context = SpringApplication.run(Writer.class)) {
      var event = new OrderPlaced(Integer.parseInt(args[0]));
      var transaction = context.getBean(TransactionTemplate.class);
      transaction.executeWithoutResult(status -> context.publishEvent(event));
    }
  }
}
