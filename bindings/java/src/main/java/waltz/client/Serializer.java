package waltz.client;

import java.nio.charset.StandardCharsets;

/**
 * Turns values into the data of transactions, and back.
 *
 * @param <T> the values
 */
public interface Serializer<T> {
    /** Texts as UTF-8. */
    Serializer<String> UTF_8 = new Serializer<>() {
        @Override
        public byte[] serialize(String data) {
            return data.getBytes(StandardCharsets.UTF_8);
        }

        @Override
        public String deserialize(byte[] bytes) {
            return new String(bytes, StandardCharsets.UTF_8);
        }
    };

    /** The bytes of a value. */
    byte[] serialize(T data);

    /** The value of bytes. */
    T deserialize(byte[] bytes);
}
