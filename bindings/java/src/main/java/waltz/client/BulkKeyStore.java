package waltz.client;

import java.util.List;
import java.util.Map;

/** A key store that serves a bulk call of a {@link Vault} with few operations. Other stores get one for each entry. */
public interface BulkKeyStore extends VaultKeyStore {
    /** Returns the entries that exist among 1 to about 1,000 names, read from one snapshot or in the given order. */
    Map<String, String> getEntries(List<String> names) throws Exception;

    /**
     * Adds 1 to 1,000 entries, which are sorted by name. If a name exists, this must leave it unchanged, and may throw.
     *
     * @return how many entries it has added, or 0 if it can't tell. Unless that is all, the vault reads them back
     */
    int insertEntries(Map<String, String> entries) throws Exception;
}
