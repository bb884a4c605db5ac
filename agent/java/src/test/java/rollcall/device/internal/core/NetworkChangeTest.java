package rollcall.device.internal.core;

import static org.junit.Assert.assertTrue;

import org.junit.Before;
import org.junit.Test;

/** Tests the state machine's reaction to network changes, which the shared scripts do not cover. */
public class NetworkChangeTest {
    private final ScriptRunner runner = new ScriptRunner();

    @Before
    public void attach() {
        runner.run("0 tick", "0 connected 1", "0 welcome 1 0 n1", "0 attached 1 1 100");
    }

    @Test
    public void newNetworkResumesImmediatelyWithRunningCalls() {
        runner.run("1 call 1 1 1 100 work 30");
        assertContains("drop 1", "dial 2 http://a:1", runner.run("2 network up"));
        assertContains("send 2/1 attach", "running [t1] finished [] gone [] all",
                runner.run("2 connected 2", "2 welcome 2 0 n1"));
    }

    @Test
    public void withoutNetworkDialsAreRareUntilOneAppears() {
        assertContains("drop 1", "wake Some(23.5s)", runner.run("1 network down"));
        assertContains("dial 2", "wake Some(46s)", runner.run("23.5 tick", "23.5 lost 2"));
        assertContains("dial 3", "wake Some(24.15s)", runner.run("24 network up", "24 lost 3"));
    }

    @Test
    public void newNetworkDoesNotShortenTheWaitAfterTakeover() {
        runner.run("1 superseded 1 1 200");
        assertContains("drop 1", "wake Some(76s)", runner.run("2 network up"));
    }

    private static void assertContains(String first, String second, String output) {
        assertTrue(output, output.contains(first) && output.contains(second));
    }
}
