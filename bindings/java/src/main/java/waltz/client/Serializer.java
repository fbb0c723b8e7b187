package waltz.client;

import java.nio.charset.StandardCharsets;

/**
 * Converts values to and from transaction data.
 *
 * @param <T> the type of the values
 */
public interface Serializer<T> {
    /** Encodes strings as UTF-8. */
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

    /** Encodes a value. */
    byte[] serialize(T data);

    /** Decodes a value. */
    T deserialize(byte[] bytes);
}
