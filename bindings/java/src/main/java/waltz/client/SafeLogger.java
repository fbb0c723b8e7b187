package waltz.client;

import java.util.ResourceBundle;

/**
 * A logger that never throws, so that logging can't end a thread of the client or fail a job. The logging framework is
 * the application's code. If it fails, the message goes to the standard error stream.
 */
record SafeLogger(System.Logger target) implements System.Logger {
    @Override
    public String getName() {
        return target.getName();
    }

    @Override
    public boolean isLoggable(Level level) {
        return target.isLoggable(level);
    }

    @Override
    public void log(Level level, ResourceBundle bundle, String message, Throwable error) {
        try {
            if (target.isLoggable(level)) {
                target.log(level, bundle, message, error == null ? null : Throwables.printable(error));
            }
        } catch (Throwable failure) {
            print(message, failure);
        }
    }

    @Override
    public void log(Level level, ResourceBundle bundle, String format, Object... arguments) {
        try {
            target.log(level, bundle, format, arguments);
        } catch (Throwable failure) {
            print(format, failure);
        }
    }

    private static void print(String message, Throwable failure) {
        System.err.println("waltz: " + message + " (logging this threw " + failure.getClass().getName() + ")");
    }
}
