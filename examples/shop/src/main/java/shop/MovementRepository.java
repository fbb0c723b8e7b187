package shop;

import java.util.Optional;
import org.springframework.data.repository.CrudRepository;

/** The journal of deliveries, orders and cancellations. */
interface MovementRepository extends CrudRepository<Movement, Long> {
    Optional<Movement> findFirstByEventAndProductAndReference(String event, String product, String reference);
}
