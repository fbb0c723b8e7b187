package shop;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;

/** How many units of a product can be ordered, and the product's last transaction. */
@Entity
class Stock {
    @Id
    private String product;
    private long quantity;
    private long transactionId;

    protected Stock() {
    }

    Stock(String product) {
        this.product = product;
    }

    void add(long pieces, long byTransactionId) {
        quantity += pieces;
        transactionId = byTransactionId;
    }

    String product() {
        return product;
    }

    long quantity() {
        return quantity;
    }

    long transactionId() {
        return transactionId;
    }
}
