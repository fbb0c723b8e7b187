package waltz.client;

import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.lang.module.ResolvedModule;
import java.net.URI;
import java.net.URISyntaxException;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.charset.StandardCharsets;
import java.nio.file.FileVisitOption;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.DigestInputStream;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.security.SecureRandom;
import java.time.Instant;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.jar.Attributes;
import java.util.jar.JarEntry;
import java.util.jar.JarFile;
import java.util.jar.Manifest;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/**
 * Identifies the code that a class can reach, so that a snapshot serves only the code that wrote it. The identity
 * covers the version of Java and the contents, but not the locations, of the class path, the module path and the
 * class's loaders. If a file can't be read, or has changed since the process started, it is unique to this process.
 */
final class CodeIdentity {
    /** A class path such as "." can name a folder that has much more than code. */
    private static final int MAX_FILES = 100_000;
    private static final Map<ClassLoader, byte[]> KNOWN = Collections.synchronizedMap(new WeakHashMap<>());
    /** The outer jar in the URL of a jar or folder inside it, as Spring Boot's launchers write that. */
    private static final Pattern NESTED = Pattern.compile("jar:(?:file|nested):(.+?)(?:!/|/!).*");

    private final MessageDigest digest = sha256();
    private final Set<Path> visited = new HashSet<>();
    private final Instant started;

    CodeIdentity(Instant started) {
        this.started = started;
    }

    /** The declaration tells apart the entity types of one program that have the same state. */
    static byte[] of(Class<?> state, String declaration) {
        MessageDigest digest = sha256();
        digest.update(KNOWN.computeIfAbsent(state.getClassLoader(), CodeIdentity::ofLoader));
        return digest.digest((state.getName() + "\0" + declaration).getBytes(StandardCharsets.UTF_8));
    }

    private static byte[] ofLoader(ClassLoader loader) {
        try {
            Instant started = ProcessHandle.current().info().startInstant()
                .orElseThrow(() -> new IOException("the start of this process is unknown"));
            return new CodeIdentity(started).addProgram(loader).finish();
        } catch (IOException | URISyntaxException | RuntimeException doubt) {
            Threads.LOG.log(System.Logger.Level.WARNING, "this program's code can't be identified, so its snapshots of "
                + "entities serve only this process: " + doubt + ". To share them, pass a version to withSnapshots");
            byte[] unique = new byte[16];
            new SecureRandom().nextBytes(unique);
            return unique;
        }
    }

    byte[] finish() {
        return digest.digest();
    }

    private CodeIdentity addProgram(ClassLoader loader) throws IOException, URISyntaxException {
        add(Runtime.version() + " " + System.getProperty("java.vendor"));
        for (ClassLoader next = loader; next != null; next = next.getParent()) {
            addLoader(next);
        }
        String classPath = System.getProperty("java.class.path", "");
        if (!classPath.isEmpty() || System.getProperty("jdk.module.main") == null) {
            for (String entry : classPath.split(File.pathSeparator, -1)) {
                addPath(Path.of(entry));
            }
        }
        for (ResolvedModule module : ModuleLayer.boot().configuration().modules().stream()
            .sorted(Comparator.comparing(ResolvedModule::name)).toList()) {
            URI location = module.reference().location().orElseThrow();
            if (!location.getScheme().equals("jrt")) {
                addPath(Path.of(location));
            } else if (!module.name().startsWith("java.") && !module.name().startsWith("jdk.")) {
                // The application is linked into the runtime image.
                Path image = Path.of(System.getProperty("java.home"), "lib", "modules");
                if (visited.add(image)) {
                    addBytes(image);
                }
            }
        }
        return this;
    }

    private void addLoader(ClassLoader loader) throws IOException, URISyntaxException {
        if (loader instanceof URLClassLoader listed) {
            for (URL url : listed.getURLs()) {
                Matcher nested = NESTED.matcher(url.toString());
                addPath(Path.of(nested.matches() ? new URI("file:" + nested.group(1)) : url.toURI()));
            }
        } else if (!loader.getClass().getName().startsWith("jdk.internal.loader.ClassLoaders$")) {
            throw new IOException("a " + loader.getClass().getName() + " does not list its files");
        }
    }

    /** Adds a jar or a folder of classes. Java ignores an entry that does not exist. */
    CodeIdentity addPath(Path entry) throws IOException, URISyntaxException {
        Path path = entry.toAbsolutePath().normalize();
        if (!visited.add(path) || Files.notExists(path)) {
            return this;
        }
        add("entry");
        if (!Files.isDirectory(path)) {
            addJar(path);
            return this;
        }
        List<Path> files;
        try (Stream<Path> all = Files.walk(path, FileVisitOption.FOLLOW_LINKS)) {
            files = all.filter(Files::isRegularFile).limit(MAX_FILES).sorted().toList();
        }
        if (files.size() == MAX_FILES) {
            throw new IOException(path + " has too many files");
        }
        for (Path file : files) {
            add(path.relativize(file).toString());
            addBytes(file);
        }
        return this;
    }

    private void addJar(Path path) throws IOException, URISyntaxException {
        Manifest manifest;
        try (JarFile jar = new JarFile(path.toFile(), false)) {
            for (JarEntry entry : Collections.list(jar.entries())) {
                add(entry.getName() + " " + entry.getSize() + " " + entry.getCrc());
            }
            manifest = jar.getManifest();
        }
        requireUnchanged(path);
        String more = manifest == null ? null : manifest.getMainAttributes().getValue(Attributes.Name.CLASS_PATH);
        for (String url : more == null || more.isBlank() ? List.<String>of() : List.of(more.trim().split("\\s+"))) {
            addPath(Path.of(path.toRealPath().toUri().resolve(url)));
        }
    }

    private void addBytes(Path file) throws IOException {
        add(Long.toString(Files.size(file)));
        try (InputStream in = new DigestInputStream(Files.newInputStream(file), digest)) {
            in.transferTo(OutputStream.nullOutputStream());
        }
        requireUnchanged(file);
    }

    /** The process may have loaded classes from the file's earlier contents. */
    private void requireUnchanged(Path file) throws IOException {
        if (Files.getLastModifiedTime(file).toInstant().isAfter(started)) {
            throw new IOException(file + " has changed since the process started");
        }
    }

    private void add(String text) {
        digest.update((text + "\0").getBytes(StandardCharsets.UTF_8));
    }

    private static MessageDigest sha256() {
        try {
            return MessageDigest.getInstance("SHA-256");
        } catch (NoSuchAlgorithmException impossible) {
            throw new AssertionError(impossible);
        }
    }
}
