package waltz.client;

import java.util.List;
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
     * Decrypts a result of {@link #encrypt}. Returns nothing if its person was erased.
     *
     * @throws IllegalArgumentException if the text was changed, or the key store has lost the key
     */
    public Optional<byte[]> decrypt(String encrypted) {
        return Optional.ofNullable((byte[]) call("decrypt", encrypted));
    }

    /** Returns a keyed hash for use as the key of a lock. Without the key store, nobody can confirm a guess. */
    public String blind(String value) {
        return (String) call("blind", value);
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

    private Object call(Object... arguments) {
        Handle call = client.get().beginVaultCall(arguments);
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
        String name = (String) step.get(1);
        Request answer = Request.of("answer");
        try {
            switch ((String) step.get(0)) {
                case "get" -> answer.put(keys.get(name));
                case "insert" -> keys.insert(name, (String) step.get(2));
                case "update" -> keys.update(name, (String) step.get(2));
                default -> throw new IllegalStateException("the jar and its native library are of different releases");
            }
            return answer;
        } catch (Exception error) {
            return Request.of("fail", error.toString());
        }
    }
}
