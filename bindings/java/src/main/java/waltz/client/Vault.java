package waltz.client;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Supplier;

/**
 * Encrypts personal data with a key for each person, so that destroying the key erases it (crypto-shredding). Created
 * by {@link WaltzClient#vault}. A person's id stays readable in the log, so use a random one.
 */
public class Vault {
    /** The event that {@link #erase} appends to every partition. Its data is the person's id. */
    public static final String ERASED = "waltz-erased";

    /** Lets the database or the entity whose {@code apply} this thread is running refuse decrypted values. */
    static final ScopedValue<Runnable> BEFORE_DECRYPT = ScopedValue.newInstance();

    private final Supplier<WaltzClient> client;
    private final VaultKeyStore keys;

    /** For a framework that creates the vault before its client, or replaces the client. Each call asks for it. */
    protected Vault(Supplier<WaltzClient> client, VaultKeyStore keys) {
        this.client = client;
        this.keys = Objects.requireNonNull(keys, "the key store");
    }

    /**
     * Encrypts a value with a person's key, and returns ASCII text for a JSON field.
     *
     * @throws RefusedException if the person was erased
     */
    public String encrypt(String person, byte[] value) {
        return (String) call("encrypt", person, value);
    }

    /**
     * Encrypts pairs of a person and a value, with shared lookups. The results have the same order, and that of an
     * erased person or of a null value is empty.
     */
    public List<Optional<String>> encryptMany(List<? extends Map.Entry<String, byte[]>> values) {
        return callMany("encrypt_many", values).stream().map(text -> Optional.ofNullable((String) text)).toList();
    }

    /**
     * Decrypts a result of {@link #encrypt}. Returns nothing if its person was erased.
     *
     * @throws IllegalArgumentException if the text was changed, or the key store has lost the key
     */
    public Optional<byte[]> decrypt(String encrypted) {
        BEFORE_DECRYPT.orElse(() -> { }).run();
        return Optional.ofNullable((byte[]) call("decrypt", encrypted));
    }

    /** Like {@link #decrypt} for each text, with one lookup for each 1,000. The result of a null is empty. */
    public List<Optional<byte[]>> decryptMany(List<String> encrypted) {
        BEFORE_DECRYPT.orElse(() -> { }).run();
        return callMany("decrypt_many", encrypted).stream().map(value -> Optional.ofNullable((byte[]) value)).toList();
    }

    /** Returns a keyed hash for use as the key of a lock. Without the key store, nobody can confirm a guess. */
    public String blind(String value) {
        return (String) call("blind", value);
    }

    /** Like {@link #blind} for each value, with one read of the key store. */
    public List<String> blindMany(List<String> values) {
        return texts(callMany("blind_many", values));
    }

    /**
     * Destroys a person's key, and appends {@link #ERASED} to every partition. After an error, call it again.
     *
     * @throws IllegalStateException in a callback, because the call waits until the events are applied
     */
    public void erase(String person) {
        client.get().checkWaitForAllPartitions();
        call("erase", person);
    }

    /** Applies the log's erasures to a restored key store now. Returns the mark of partition 0 that it reached. */
    public long replay() {
        return (Long) call("replay");
    }

    private List<?> callMany(String method, List<?> values) {
        return (List<?>) call(method, Objects.requireNonNull(values, "the values"));
    }

    private Object call(String method, Object... arguments) {
        Request request = Request.of("vault", keys instanceof BulkKeyStore, method);
        for (Object argument : arguments) {
            request.put(argument);
        }
        Handle call = client.get().beginVaultCall(request);
        try {
            while (true) {
                List<?> step = (List<?>) call.ask("next");
                if (step.get(0).equals("done")) {
                    return step.get(1);
                }
                call.ask(perform(step));
            }
        } finally {
            call.release();
        }
    }

    private Request perform(List<?> step) {
        Object argument = step.get(1);
        Request answer = Request.of("answer");
        try {
            switch ((String) step.get(0)) {
                case "get" -> answer.put(keys.get((String) argument));
                case "insert" -> keys.insert((String) argument, (String) step.get(2));
                case "update" -> keys.update((String) argument, (String) step.get(2));
                case "get_entries" -> answer.put(((BulkKeyStore) keys).getEntries(texts(argument)).entrySet());
                case "insert_entries" -> answer.put(((BulkKeyStore) keys).insertEntries(entries(argument)));
                default -> throw new IllegalStateException("the jar and its native library are of different releases");
            }
            return answer;
        } catch (Exception error) {
            return Request.of("fail", Throwables.describe(error));
        }
    }

    private static List<String> texts(Object list) {
        return ((List<?>) list).stream().map(String.class::cast).toList();
    }

    static Map<String, String> entries(Object pairs) {
        Map<String, String> entries = new LinkedHashMap<>();
        for (Object item : (List<?>) pairs) {
            List<?> pair = (List<?>) item;
            entries.put((String) pair.get(0), (String) pair.get(1));
        }
        return entries;
    }
}
