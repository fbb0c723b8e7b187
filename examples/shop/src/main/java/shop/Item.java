package shop;

/** The data of a transaction. The reference is the caller's id of the delivery or order, and makes retries safe. */
record Item(String product, String reference, int quantity) {
}
