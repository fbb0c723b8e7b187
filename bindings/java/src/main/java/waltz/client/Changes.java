package waltz.client;

import java.util.List;

/**
 * The result of a decision on entities.
 *
 * @param <C> the changes
 * @param <T> the value for the caller
 * @param byEntity one list of changes for each key of the decision, or no list at all if nothing changes
 * @param value what the caller gets once the changes are committed
 */
public record Changes<C, T>(List<List<C>> byEntity, T value) {
    /** Changes the single entity of a decision. */
    public static <C, T> Changes<C, T> of(List<C> changes, T value) {
        return new Changes<>(List.of(changes), value);
    }

    /** Changes nothing. */
    public static <C, T> Changes<C, T> none(T value) {
        return new Changes<>(List.of(), value);
    }
}
