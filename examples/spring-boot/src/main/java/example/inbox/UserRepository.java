package example.inbox;

import java.util.Optional;
import org.springframework.data.jpa.repository.Modifying;
import org.springframework.data.jpa.repository.Query;
import org.springframework.data.repository.Repository;
import org.springframework.transaction.annotation.Transactional;

interface UserRepository extends Repository<User, String> {
  @Query("FROM User WHERE lowerName = LOWER(:name)")
  Optional<User> find(String name);

  @Transactional
  @Modifying
  @Query("INSERT INTO User (name) VALUES (:name) ON CONFLICT DO NOTHING")
  void register(String name);
}
