package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.io.InputStream;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.jar.JarEntry;
import java.util.jar.JarOutputStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** One jar holds the native libraries of several platforms. */
class PlatformTest {
    private static String libraryOf(ClassLoader loader, String os, String arch, boolean hasMusl) throws IOException {
        try (InputStream library = new Platform(os, arch, hasMusl).openLibrary(loader::getResourceAsStream)) {
            return new String(library.readAllBytes(), StandardCharsets.UTF_8);
        }
    }

    @Test
    void eachPlatformFindsItsOwnLibrary(@TempDir Path folder) throws IOException {
        Path jar = folder.resolve("libraries.jar");
        try (JarOutputStream out = new JarOutputStream(Files.newOutputStream(jar))) {
            for (String platform : List.of("native/linux-x86_64", "native/linux-x86_64-musl", "native/linux-aarch64",
                "native/macos-aarch64", "FreeBSD-amd64")) {
                out.putNextEntry(new JarEntry(platform + "/" + Platform.LIBRARY_FILE));
                out.write(platform.getBytes(StandardCharsets.UTF_8));
            }
        }
        try (URLClassLoader loader = new URLClassLoader(new URL[] {jar.toUri().toURL()}, null)) {
            assertEquals("native/linux-x86_64", libraryOf(loader, "Linux", "amd64", false));
            assertEquals("native/linux-x86_64", libraryOf(loader, "Linux", "x86_64", false));
            assertEquals("native/linux-x86_64-musl", libraryOf(loader, "Linux", "amd64", true));
            assertEquals("native/linux-aarch64", libraryOf(loader, "Linux", "arm64", false));
            assertEquals("native/macos-aarch64", libraryOf(loader, "Mac OS X", "aarch64", false));
            assertEquals("FreeBSD-amd64", libraryOf(loader, "FreeBSD", "amd64", false));
            Error missing = assertThrows(UnsatisfiedLinkError.class, () -> libraryOf(loader, "Linux", "s390x", false));
            assertTrue(missing.getMessage().contains("waltz/client/native/linux-s390x/"), missing.getMessage());
        }
    }
}
