package shop;

import com.fasterxml.jackson.annotation.JsonInclude;

/**
 * The data of a transaction. The reference is the caller's id of the delivery or order, and makes retries safe. A
 * payment also has a customer and an address, which is encrypted in the log.
 */
@JsonInclude(JsonInclude.Include.NON_NULL)
record Item(String product, String reference, int quantity, String customer, String email) {
    Item(String product, String reference, int quantity) {
        this(product, reference, quantity, null, null);
    }

    Item withEmail(String other) {
        return new Item(product, reference, quantity, customer, other);
    }
}
