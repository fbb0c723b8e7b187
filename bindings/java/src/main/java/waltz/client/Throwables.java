package waltz.client;

import java.io.PrintWriter;
import java.io.Writer;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.function.Supplier;

/**
 * Describes an application's exceptions without ever throwing. The application may override {@code toString},
 * {@code getMessage} and {@code getCause}, so they can throw, recurse or return null. It is public for frameworks that
 * run the application's code on the client's threads.
 */
public final class Throwables {
    /** A chain of causes may be a cycle, or have no end. */
    static final int MAX_CAUSES = 100;

    private Throwables() {
    }

    /** Returns the result of {@code toString}, or else the name of the class. */
    public static String describe(Throwable error) {
        return textOf(error, "toString", error::toString);
    }

    /** Returns the result of {@code getMessage}, or else the name of the class. */
    public static String messageOf(Throwable error) {
        return textOf(error, "getMessage", error::getMessage);
    }

    /** Returns the exception, followed by as many of its causes as can be found. */
    public static List<Throwable> chainOf(Throwable error) {
        List<Throwable> chain = new ArrayList<>();
        for (Throwable cause = error; cause != null && chain.size() < MAX_CAUSES;) {
            chain.add(cause);
            cause = callOr(cause::getCause, null);
        }
        return chain;
    }

    /** Returns the exception if a logger can print it, and otherwise a substitute with its description and stack. */
    public static Throwable printable(Throwable error) {
        try {
            chainOf(error).forEach(Throwable::getMessage);
            error.printStackTrace(new PrintWriter(Writer.nullWriter()));
            return error;
        } catch (Throwable failure) {
            Throwable substitute = new WaltzClientRuntimeException("this exception can't be printed: "
                + describe(error));
            return callOr(() -> {
                substitute.setStackTrace(error.getStackTrace());
                return substitute;
            }, substitute);
        }
    }

    /**
     * Returns the exception with which a future can fail. A future calls {@code toString} for each dependent stage, and
     * never completes the stage if that throws. Such an exception therefore becomes the cause of another one.
     */
    static Throwable forFuture(String prefix, Throwable error) {
        return callOr(() -> error.toString() != null, false) ? error : wrap(prefix, error);
    }

    /** Throws an unchecked exception as it is, and returns a wrapper of any other one for the caller to throw. */
    static RuntimeException rethrow(String prefix, Throwable error) {
        if (error instanceof RuntimeException unchecked) {
            throw unchecked;
        } else if (error instanceof Error fatal) {
            throw fatal;
        }
        return wrap(prefix, error);
    }

    /** Calls methods of an application's exception, and returns a default if they throw. */
    static <T> T callOr(Supplier<T> methods, T otherwise) {
        try {
            return methods.get();
        } catch (Throwable failure) {
            return otherwise;
        }
    }

    private static RuntimeException wrap(String prefix, Throwable error) {
        return new WaltzClientRuntimeException(prefix + describe(error), error);
    }

    private static String textOf(Throwable error, String method, Supplier<String> text) {
        String name = error.getClass().getName();
        try {
            return Objects.requireNonNullElse(text.get(), name);
        } catch (Throwable failure) {
            return name + ": <" + method + "() threw " + failure.getClass().getName() + ">";
        }
    }
}
