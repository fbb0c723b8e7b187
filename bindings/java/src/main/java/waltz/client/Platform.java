package waltz.client;

import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.function.Function;

/**
 * Says where the jar keeps the native library for a platform. {@code pom.xml} uses the same names.
 *
 * @param os the system property {@code os.name}
 * @param arch the system property {@code os.arch}
 * @param hasMusl whether the process uses musl as its C library, as on Alpine Linux
 */
record Platform(String os, String arch, boolean hasMusl) {
    static final String LIBRARY_FILE = System.mapLibraryName("waltz_java");

    static Platform current() {
        return new Platform(System.getProperty("os.name"), System.getProperty("os.arch"), detectMusl());
    }

    /** Opens its library. The function opens a resource relative to this package, or returns null. */
    InputStream openLibrary(Function<String, InputStream> resources) {
        for (String folder : folders()) {
            InputStream library = resources.apply(folder + "/" + LIBRARY_FILE);
            if (library != null) {
                return library;
            }
        }
        throw new UnsatisfiedLinkError("this jar of Waltz has no native library for " + name() + "; build it on such a"
            + " machine, and add it to the jar as waltz/client/native/" + name() + "/" + LIBRARY_FILE);
    }

    /** A name that all JVMs agree on, such as {@code linux-x86_64} or {@code linux-aarch64-musl}. */
    private String name() {
        String system = os.toLowerCase(Locale.ROOT).replace(" ", "");
        if (system.startsWith("mac") || system.equals("darwin")) {
            system = "macos";
        }
        String processor = switch (arch.toLowerCase(Locale.ROOT)) {
            case "amd64", "x86-64", "x64" -> "x86_64";
            case "arm64" -> "aarch64";
            default -> arch.toLowerCase(Locale.ROOT);
        };
        return system + "-" + processor + (hasMusl ? "-musl" : "");
    }

    /** The folders to search, the best first. */
    private List<String> folders() {
        List<String> folders = new ArrayList<>(List.of("native/" + name()));
        if (hasMusl) {
            // The build recognizes musl only on Alpine Linux.
            folders.add("native/" + new Platform(os, arch, false).name());
        }
        // The build uses the JVM's own names for a platform that it does not know.
        folders.add(os + "-" + arch);
        return folders;
    }

    private static boolean detectMusl() {
        try {
            return Files.readString(Path.of("/proc/self/maps"), StandardCharsets.ISO_8859_1).contains("/ld-musl-");
        } catch (IOException notLinux) {
            return false;
        }
    }
}
