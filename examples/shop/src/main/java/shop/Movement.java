package shop;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.IdClass;
import jakarta.persistence.Table;
import org.springframework.data.domain.Persistable;

/**
 * A delivery, or a step of an order, that the log has committed. Its key comes from the transaction, because a
 * generated key would differ after a rebuild.
 */
@Entity
@Table(name = "movements")
@IdClass(Movement.Key.class)
class Movement implements Persistable<Movement.Key> {
    @Id private String product;
    @Id private long transactionId;
    private String event;
    private String reference;
    private int quantity;
    private String customer;
    /** Only a payment has an address, until its customer is erased. */
    private String email;

    /** A product has one partition, in which the ids of transactions are unique. */
    record Key(String product, long transactionId) {
    }

    protected Movement() {
    }

    Movement(long transactionId, String event, Item item) {
        this.transactionId = transactionId;
        this.event = event;
        this.product = item.product();
        this.reference = item.reference();
        this.quantity = item.quantity();
        this.customer = item.customer();
        this.email = item.email();
    }

    @Override
    public Key getId() {
        return new Key(product, transactionId);
    }

    /** Makes {@code save} insert the row without looking for it first. */
    @Override
    public boolean isNew() {
        return true;
    }

    long transactionId() {
        return transactionId;
    }

    Item item() {
        return new Item(product, reference, quantity, customer, email);
    }
}
