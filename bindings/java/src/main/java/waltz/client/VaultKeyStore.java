package waltz.client;

/**
 * Durable storage for the keys of a {@link Vault}, outside its log. Names and values are up to 80 ASCII characters. A
 * read must see all completed writes, and a write must be durable when it returns. Implement {@link BulkKeyStore} to
 * make bulk calls fast.
 */
public interface VaultKeyStore {
    /** Returns an entry's value, or null. */
    String get(String name) throws Exception;

    /** Adds an entry. If the name exists, this must leave it unchanged, and may throw. */
    void insert(String name, String value) throws Exception;

    /** Overwrites an existing entry. */
    void update(String name, String value) throws Exception;
}
