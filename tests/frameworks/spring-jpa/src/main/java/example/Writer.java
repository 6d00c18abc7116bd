package example;

import jakarta.persistence.EntityManager;
import jakarta.persistence.LockModeType;
import jakarta.persistence.PersistenceContext;
import java.util.concurrent.ForkJoinPool;
import java.util.stream.IntStream;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.transaction.annotation.Transactional;

/** The write of the Spring recipe. Each start migrates and validates the schema. */
@SpringBootApplication
public class Writer {
  @PersistenceContext EntityManager entities;

  /** Changes an order, and writes its event. */
  @Transactional
  public void addItem(int orderId, int price) {
    Order order = entities.find(Order.class, orderId);
    entities.flush();
    entities.refresh(order, LockModeType.PESSIMISTIC_WRITE);
    order.total += price;
    entities
        .createNativeQuery("SELECT walpost.enqueue('order', ?1, 'ItemAdded', CAST(?2 AS jsonb))")
        .setParameter(1, String.valueOf(order.id))
        .setParameter(2, "{\"total\": " + order.total + "}")
        .getSingleResult();
  }

  /** Takes the number of colliding writes. */
  public static void main(String[] args) {
    try (var context = SpringApplication.run(Writer.class)) {
      var writer = context.getBean(Writer.class);
      var numbers = IntStream.range(0, Integer.parseInt(args[0])).parallel();
      new ForkJoinPool(8).submit(() -> numbers.forEach(n -> writer.addItem(n % 2, 1))).join();
    }
  }
}
