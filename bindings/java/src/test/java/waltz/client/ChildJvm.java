package waltz.client;

import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;

/** Prepares a JVM for a test that needs one of its own. */
final class ChildJvm {
    static final String CLASS_PATH = System.getProperty("java.class.path");

    private ChildJvm() {
    }

    /** Takes the JVM's options, the main class and its arguments. The child's errors go to its standard output. */
    static ProcessBuilder command(String classPath, String... arguments) {
        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        List<String> command = new ArrayList<>(List.of(java, "--enable-native-access=ALL-UNNAMED", "-cp", classPath));
        command.addAll(List.of(arguments));
        return new ProcessBuilder(command).redirectErrorStream(true);
    }
}
