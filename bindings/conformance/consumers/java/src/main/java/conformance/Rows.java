package conformance;

import waltz.client.Transaction;

/** A Spring application's access to the table {@code applied}. */
interface Rows {
    void insert(Transaction transaction, String note);

    /** See {@link Actions#savepoints}. */
    void insertInSavepoints(Transaction transaction);

    long count(int partition);
}
