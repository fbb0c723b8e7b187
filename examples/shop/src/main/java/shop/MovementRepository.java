package shop;

import java.util.Optional;
import org.springframework.data.jpa.repository.Modifying;
import org.springframework.data.jpa.repository.Query;
import org.springframework.data.repository.CrudRepository;

/** The journal of deliveries and orders. */
interface MovementRepository extends CrudRepository<Movement, Movement.Key> {
    Optional<Movement> findFirstByEventAndProductAndReference(String event, String product, String reference);

    default Optional<Movement> find(String event, Item item) {
        return findFirstByEventAndProductAndReference(event, item.product(), item.reference());
    }

    @Modifying
    @Query("UPDATE Movement SET email = NULL WHERE customer = :customer")
    void eraseEmail(String customer);
}
