package waltz.client;

import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import java.util.Objects;

/**
 * The request name (idempotency key) of a decision on entities, which makes a retry safe. If the name is already in the
 * entities' partition, the call appends nothing and throws {@link RepeatedException}, even if the decision declines or
 * throws. A decision that appends nothing does not use up its name. Instances are immutable.
 *
 * @param <T> the type of the answer that is stored, or {@code Object} if none is
 */
public final class NamedRequest<T> {
    final String name;
    /** Null if there is none. */
    final byte[] fingerprint;
    /** Null unless the answer is stored. */
    private final Serializer<T> answers;

    private NamedRequest(String name, byte[] fingerprint, Serializer<T> answers) {
        this.name = name;
        this.fingerprint = fingerprint;
        this.answers = answers;
    }

    /** Returns a request with a name that all of its attempts share, and that no other request has. */
    public static NamedRequest<Object> of(String name) {
        return new NamedRequest<>(Request.requireUnicode(name, "the request name"), null, null);
    }

    /**
     * Returns this request with a fingerprint, such as its body. The log stores a salted hash of it. If the name was
     * committed with another fingerprint, the call throws {@link RefusedException} instead of reporting a repeat.
     */
    public NamedRequest<T> fingerprint(byte[] content) {
        return new NamedRequest<>(name, content.clone(), answers);
    }

    /** Like {@link #fingerprint(byte[])}, for a string's UTF-8 encoding. */
    public NamedRequest<T> fingerprint(String content) {
        return fingerprint(Serializer.UTF_8.serialize(content));
    }

    /**
     * Returns this request, set to store the decision's value in the log for {@link RepeatedException#answer}. Every
     * reader of the log can see that value.
     *
     * @param serializer the conversion of the value to JSON
     */
    public <A> NamedRequest<A> storeAnswer(Serializer<A> serializer) {
        return new NamedRequest<>(name, fingerprint, Objects.requireNonNull(serializer, "the serializer"));
    }

    /** Returns the text to store for a decision's value, or null if answers are not stored. */
    String encode(T answer) {
        if (answers == null) {
            return null;
        }
        try {
            return StandardCharsets.UTF_8.newDecoder().decode(ByteBuffer.wrap(answers.serialize(answer))).toString();
        } catch (CharacterCodingException binary) {
            throw new IllegalArgumentException("the answer to the request " + name + " can't be stored, because it "
                + "is not UTF-8; its serializer has to write JSON. Nothing was appended", binary);
        }
    }
}
