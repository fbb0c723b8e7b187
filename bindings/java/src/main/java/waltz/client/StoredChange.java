package waltz.client;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/** Declares how a record of {@link TypedChanges}, or the old type of an upcast, is stored. */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.TYPE)
public @interface StoredChange {
    /** The name in the log, if it is not the simple name of the class. */
    String name() default "";

    /** A version above 1 is part of the stored name, as in {@code Placed.v2}. */
    int version() default 1;

    /**
     * The fields that stored changes may have, and that are ignored, in their stored spelling. A nested field has a
     * path such as {@code items.color}. Lists add nothing to a path, and {@code *} stands for any key of a map.
     */
    String[] retired() default {};
}
