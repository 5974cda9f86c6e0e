package example.inbox;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.Table;

@Entity
@Table(name = "users")
class User {
  @Id String name;
  boolean isActive;

  /** The database computes this column, whose index finds a name in any case. */
  String lowerName;
}
