package rollcall.device.internal.core;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Collectors;
import org.junit.Test;
import org.junit.runner.RunWith;
import org.junit.runners.Parameterized;

/** Runs the single-device scripts of {@code agent/golden} against the state machine. */
@RunWith(Parameterized.class)
public class GoldenScriptTest {
    private static final Path SCRIPTS = Paths.get("../golden");

    @Parameterized.Parameter
    public String name;

    @Parameterized.Parameters(name = "{0}")
    public static List<String> scripts() throws IOException {
        List<String> names = new ArrayList<>();
        for (String name : SCRIPTS.toFile().list()) {
            if (Files.readAllLines(SCRIPTS.resolve(name)).stream().noneMatch(line -> line.matches("devices [^1].*"))) {
                names.add(name);
            }
        }
        assertTrue("too few scripts: " + names, names.size() > 20);
        return names;
    }

    @Test
    public void matches() throws IOException {
        List<String> lines = Files.readAllLines(SCRIPTS.resolve(name));
        int separator = lines.indexOf("---");
        // Notes are counters that only the Rust agent has.
        String expected = lines.subList(separator + 1, lines.size()).stream()
                .filter(line -> !line.startsWith("  note ")).map(line -> line + "\n").collect(Collectors.joining());
        assertEquals(expected, new ScriptRunner().run(lines.subList(0, separator).toArray(new String[0])));
    }
}
