package rollcall.device;

import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;

import java.io.File;
import java.io.IOException;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLContext;
import org.junit.Test;
import rollcall.device.internal.util.TextFiles;

/** Tests that mistakes throw at the call site. */
public class ArgumentsTest extends DeviceFixture {
    @Test
    public void rejectsInvalidSettings() throws IOException {
        File empty = folder.newFile();
        assertRejected("must not be empty", () -> Device.builder(""));
        assertRejected("at most 128 bytes", () -> builder.group(new String(new char[65]).replace('\0', '\u00e9')));
        assertRejected("control characters", () -> builder.label("site", "a\nb"));
        assertRejected("lone surrogates", () -> builder.namespace("\ud800"));
        assertRejected("handler must not be null", () -> builder.action("a", null));
        assertRejected("already registered", () -> builder.action("echo", call -> null));
        assertRejected("answered by the library", () -> builder.action("rollcall.health", call -> null));
        assertRejected("answered by the library", () -> builder.action("rollcall.stream", call -> null));
        assertRejected("between 1 and 65536", () -> builder.capacity(0));
        assertRejected("must be positive", () -> builder.heartbeat(0, TimeUnit.SECONDS));
        assertRejected("without \"Bearer\"", () -> builder.token("Bearer abc"));
        assertRejected("BEGIN CERTIFICATE", () -> builder.ca(empty));
        assertRejected("is a directory", () -> builder.keyFile(folder.getRoot()));
        assertRejected("at most 16 groups", () -> "abcdefhijklmnopq".chars().forEach(c -> builder.group("" + c)));
    }

    @Test
    public void rejectsInconsistentSettings() throws Exception {
        assertRejected("at least one server", () -> builder.connect());
        assertRejected("expected wss://HOST:PORT", () -> builder.connect("127.0.0.1:7401"));
        assertRejected("\"ws:...127.0.0.1\"", () -> builder.connect("ws://user:secret@127.0.0.1"));
        assertRejected("all servers or none", () -> builder.connect(node.url(), node.url().replace("ws", "wss")));
        assertRejected("at least one group", () -> Device.builder("d").connect(node.url()));
        assertRejected("at least one action", () -> Device.builder("d").group("g").connect(node.url()));
        builder.sslSocketFactory(SSLContext.getDefault().getSocketFactory());
        assertRejected("require servers with wss://", () -> builder.connect(node.url()));
        assertRejected("requires keyFile", () -> builder.enrolmentToken("a").connect(node.url()));
        assertRejected("not both", () -> builder.token("a").keyFile(new File("key")).connect(node.url()));
    }

    @Test
    public void rejectsInvalidEvents() {
        device = builder.connect(node.url());
        assertRejected("reserved", () -> device.emitText("rollcall.a", ""));
        assertRejected("at most 65536 bytes", () -> device.emit("a", new byte[65_537], ""));
        assertRejected("json must not be null", () -> device.emitJson("a", null));
        assertFalse(device.emitText("a", "not attached"));
    }

    @Test
    public void agentNamesTheVersionOfTheJarAndTheWorkspace() throws IOException {
        String version = Device.AGENT.split("/")[1];
        assertContains("\n  <version>" + version + "</version>", TextFiles.read(new File("pom.xml")));
        assertContains("\nversion = \"" + version + "\"", TextFiles.read(new File("../../Cargo.toml")));
    }

    private static void assertRejected(String expected, Runnable mistake) {
        assertContains(expected, assertThrows(RuntimeException.class, mistake::run).getMessage());
    }
}
