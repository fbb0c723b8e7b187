package waltz.client;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;

/** Loads the native library from the jar, and declares the JNI methods of {@code native/src/lib.rs}. */
final class Native {
    private static final String FILE = Platform.LIBRARY_FILE;

    static {
        load();
    }

    /** Opens clients, and computes what all languages agree on. */
    static final Handle LIBRARY = new Handle(library());

    private Native() {
    }

    static native byte[] ask(long target, byte[] request, long micros);

    static native byte[] resume(long call, long micros);

    static native byte[] poll(long call);

    static native byte[] woken(long micros);

    static native byte[] start(long completions, long number, long target, byte[] request);

    static native long completions();

    static native void release(long held);

    static native long held();

    private static native long library();

    private static void load() {
        try (InputStream library = Platform.current().openLibrary(Native.class::getResourceAsStream)) {
            String named = System.getProperty("waltz.tmpdir", System.getProperty("java.io.tmpdir"));
            Path folder = Files.createTempDirectory(Path.of(named), "waltz");
            try {
                loadFrom(library, folder.resolve(FILE).toAbsolutePath());
            } finally {
                Files.deleteIfExists(folder.resolve(FILE));
                Files.delete(folder);
            }
        } catch (IOException error) {
            throw unloadable(error);
        }
    }

    @SuppressWarnings("restricted")
    private static void loadFrom(InputStream library, Path file) throws IOException {
        Files.copy(library, file, StandardCopyOption.REPLACE_EXISTING);
        try {
            System.load(file.toString());
        } catch (UnsatisfiedLinkError error) {
            throw unloadable(error);
        }
    }

    private static UnsatisfiedLinkError unloadable(Throwable cause) {
        UnsatisfiedLinkError error = new UnsatisfiedLinkError("the native library of Waltz can't be loaded: " + cause
            + "; set -Dwaltz.tmpdir to a writable directory that is not mounted noexec");
        error.initCause(cause);
        return error;
    }
}
