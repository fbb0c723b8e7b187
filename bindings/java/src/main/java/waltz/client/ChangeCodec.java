package waltz.client;

import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.function.Supplier;

/**
 * Encodes and decodes the changes of entities, read models and workers, so that nothing is lost in either direction.
 * The rule for what counts as lost is in {@code client/src/entities/losses.rs}.
 */
final class ChangeCodec {
    /**
     * A stored change, decoded as the type that it is stored as.
     *
     * @param change returns the current change, which may take an upcast
     * @param encoded encodes the stored type again, or returns null if the serializer can't write it
     * @param retired the paths of the fields that may be ignored
     */
    record Reading<C>(Supplier<C> change, Supplier<byte[]> encoded, List<String> retired) {
    }

    /**
     * A new change.
     *
     * @param decoded what strict reading makes of the JSON, or null if the JSON has to be read to find that out
     */
    record Written(byte[] json, Object decoded) {
    }

    private ChangeCodec() {
    }

    /** Encodes a new change. Throws IllegalArgumentException if it would be decoded as another change. */
    static <C> Written encode(Serializer<C> serializer, C change) {
        byte[] json = Objects.requireNonNull(serializer.serialize(change), "the JSON of a change");
        C decoded;
        Reading<C> reading;
        try {
            reading = read(serializer, json);
            decoded = reading.change.get();
        } catch (Throwable error) {
            // The native library has each new change decoded before it appends it, and reports this error then.
            return new Written(json, null);
        }
        StateComparison.Difference found = StateComparison.of(change, decoded, StateComparison.Subject.CHANGE);
        if (found != null) {
            String name = serializer instanceof TypedChanges<?> ? Variants.storedName(change.getClass()) + "." : "";
            String place = found.path().isEmpty() ? "it" : "the field `" + name + found.path() + "`";
            throw new IllegalArgumentException("the change would not come back from its JSON as it was: " + place + " "
                + found.detail() + ". Nothing was appended; use a type that keeps the value");
        }
        return new Written(json, Arrays.equals(json, reading.encoded.get()) ? decoded : null);
    }

    /**
     * Decodes a stored change. It throws {@link UndecodableChange}, or the exception of an application's serializer.
     *
     * @param isStrict whether unknown fields and rounded numbers are errors
     */
    static <C> C decode(Serializer<C> serializer, byte[] json, boolean isStrict) {
        Reading<C> reading = read(serializer, json);
        byte[] again = isStrict ? reading.encoded.get() : null;
        if (again != null && !Arrays.equals(json, again)) {
            for (Object item : losses(json, again, reading.retired)) {
                List<?> loss = (List<?>) item;
                if (!(loss.get(1) instanceof byte[] probe) || isIgnored(serializer, probe, again)) {
                    throw new UndecodableChange((String) loss.get(0), null, true);
                }
            }
        }
        return reading.change.get();
    }

    static boolean isJson(byte[] data) {
        return losses(data, data, List.of()).isEmpty();
    }

    private static List<?> losses(byte[] stored, byte[] again, List<String> retired) {
        return (List<?>) Native.LIBRARY.ask("change_losses", stored, again, retired);
    }

    /** Whether nonsense in a field makes no difference, which means that the type does not read that field. */
    private static boolean isIgnored(Serializer<?> serializer, byte[] probe, byte[] again) {
        try {
            return Arrays.equals(read(serializer, probe).encoded.get(), again);
        } catch (Exception refused) {
            return false;
        }
    }

    private static <C> Reading<C> read(Serializer<C> serializer, byte[] json) {
        if (serializer instanceof TypedChanges<C> typed) {
            return typed.read(json);
        }
        C change = serializer.deserialize(json);
        return new Reading<>(() -> change, () -> {
            try {
                return serializer.serialize(change);
            } catch (Exception unsupported) {
                // A program need not be able to write all the changes that it reads.
                return null;
            }
        }, List.of());
    }
}
