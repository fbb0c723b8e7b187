package waltz.client;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.TimeUnit;

/** Encodes a call's name and arguments for {@code native/src/codec.rs}. */
final class Request {
    static final byte NOTHING = 0;
    static final byte NUMBER = 1;
    static final byte TEXT = 2;
    static final byte BYTES = 3;
    static final byte LIST = 4;
    static final byte OBJECT = 6;

    private ByteBuffer buffer;

    /** It has room for so many bytes of arguments, and grows. */
    Request(String name, int room) {
        buffer = ByteBuffer.allocate(room + 32);
        put(name);
    }

    static Request of(String name, Object... arguments) {
        Request request = new Request(name, 64);
        for (Object argument : arguments) {
            request.put(argument);
        }
        return request;
    }

    static long micros(Duration time) {
        return Math.max(0, TimeUnit.MICROSECONDS.convert(time));
    }

    /** UTF-8 would store an unpaired surrogate as "?", so different keys or names would become equal. */
    static String requireUnicode(String text, String what) {
        Objects.requireNonNull(text, what);
        for (int index = 0; index < text.length();) {
            int point = text.codePointAt(index);
            if (point >= Character.MIN_SURROGATE && point <= Character.MAX_SURROGATE) {
                throw new IllegalArgumentException(what + " " + text + " is not Unicode: it has an unpaired surrogate");
            }
            index += Character.charCount(point);
        }
        return text;
    }

    Request putNumber(long number) {
        room(Long.BYTES).put(NUMBER).putLong(number);
        return this;
    }

    Request put(Object value) {
        if (value == null) {
            room(0).put(NOTHING);
        } else if (value instanceof byte[] bytes) {
            putBytes(BYTES, bytes);
        } else if (value instanceof String text) {
            putBytes(TEXT, text.getBytes(StandardCharsets.UTF_8));
        } else if (value instanceof Number number) {
            putNumber(number.longValue());
        } else if (value instanceof Boolean truth) {
            putNumber(truth ? 1 : 0);
        } else if (value instanceof Duration time) {
            putNumber(micros(time));
        } else if (value instanceof Handle handle) {
            room(Long.BYTES).put(OBJECT).putLong(handle.number());
        } else if (value instanceof Collection<?> items) {
            room(Integer.BYTES).put(LIST).putInt(items.size());
            items.forEach(this::put);
        } else {
            put(partsOf(value));
        }
        return this;
    }

    int size() {
        return buffer.position();
    }

    byte[] bytes() {
        return Arrays.copyOf(buffer.array(), buffer.position());
    }

    private static Collection<?> partsOf(Object value) {
        if (value instanceof PartitionLocalLock lock) {
            return lock.parts();
        } else if (value instanceof Match match) {
            return List.of(match.events(), match.locks());
        } else if (value instanceof Map<?, ?> map) {
            return map.entrySet();
        }
        Map.Entry<?, ?> entry = (Map.Entry<?, ?>) value;
        return Arrays.asList(entry.getKey(), entry.getValue());
    }

    private void putBytes(byte tag, byte[] bytes) {
        room(Integer.BYTES + bytes.length).put(tag).putInt(bytes.length).put(bytes);
    }

    /** Makes room for a tag and its content. */
    private ByteBuffer room(int bytes) {
        if (buffer.remaining() <= bytes) {
            int needed = Math.addExact(buffer.position(), bytes + 1);
            buffer = ByteBuffer.allocate(Math.max(needed, 2 * buffer.capacity())).put(buffer.flip());
        }
        return buffer;
    }
}
