package shop;

import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import jakarta.persistence.Table;

/** A delivery, or a step of an order, that the log has committed. */
@Entity
@Table(name = "movements")
class Movement {
    @Id
    @GeneratedValue(strategy = GenerationType.IDENTITY)
    private Long id;
    private long transactionId;
    private String event;
    private String product;
    private String reference;
    private int quantity;
    private String customer;
    /** Only a payment has an address, until its customer is erased. */
    private String email;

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

    long transactionId() {
        return transactionId;
    }

    Item item() {
        return new Item(product, reference, quantity, customer, email);
    }
}
