package example;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;

@Entity(name = "orders")
class Order {
  @Id int id;
  int total;
}
