package rollcall.device;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import java.util.logging.Level;
import java.util.logging.Logger;
import java.util.stream.Collectors;
import org.junit.After;
import org.junit.Before;
import org.junit.Rule;
import org.junit.rules.TemporaryFolder;
import org.junit.rules.Timeout;

/** The base of the tests that run a device against a {@link MockNode}. Each must leave no thread behind. */
public abstract class DeviceFixture {
    /** Holds the logger, whose level would otherwise be lost to garbage collection. */
    private static final Logger LOGGER = Logger.getLogger("rollcall.device");

    @Rule
    public final Timeout timeout = Timeout.seconds(90);
    @Rule
    public final TemporaryFolder folder = new TemporaryFolder();

    final BlockingQueue<DeviceState> states = new LinkedBlockingQueue<>();
    final Device.Builder builder = Device.builder("d1").group("g").grace(0, TimeUnit.SECONDS).listener(states::add)
            .action("echo", call -> Reply.bytes(call.payload()));
    /** Blocks application code until the end of the test. */
    final Semaphore gate = new Semaphore(0);
    MockNode node;
    Device device;

    @Before
    public void startNode() throws IOException {
        LOGGER.setLevel(Level.OFF);
        node = new MockNode();
    }

    @After
    public void checkForLeaks() throws Exception {
        gate.release(1_000);
        if (device != null) {
            device.stop();
        }
        node.close();
        until(() -> threadsNamed("rollcall-").isEmpty());
    }

    MockNode.Peer attach() throws Exception {
        device = builder.connect(node.url());
        return node.accept().welcome().confirm();
    }

    DeviceState awaitState(DeviceState.Kind kind) throws InterruptedException {
        DeviceState state = states.take();
        return state.kind() == kind ? state : awaitState(kind);
    }

    static List<String> threadsNamed(String prefix) {
        return Thread.getAllStackTraces().keySet().stream().map(Thread::getName)
                .filter(name -> name.startsWith(prefix)).collect(Collectors.toList());
    }

    /** Waits for at most 30 s, which is less than the idle timeout of a thread pool. */
    static void until(BooleanSupplier condition) throws InterruptedException {
        for (int i = 0; !condition.getAsBoolean(); i++) {
            assertTrue("timed out; threads: " + threadsNamed("rollcall-"), i < 6_000);
            Thread.sleep(5);
        }
    }

    static void assertContains(String expected, Object actual) {
        assertTrue(String.valueOf(actual), String.valueOf(actual).contains(expected));
    }

    static void assertEchoes(MockNode.Peer peer) throws IOException {
        peer.call(99, "echo");
        assertEquals("ping", peer.expect(MockNode.RESULT).text(4));
    }
}
