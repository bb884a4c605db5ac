package rollcall.device.internal.core;

import static org.junit.Assert.assertTrue;

import org.junit.Before;
import org.junit.Test;

/** Tests the state machine with slow dials and large replies, which the shared scripts do not cover. */
public class SlowLinkTest {
    /** Exceeds the bounds of the replay buffer. */
    private static final int HUGE = 33 * Limits.MIB;

    private static final int LIMIT = 64 * Limits.MIB;

    private final ScriptRunner runner = new ScriptRunner();

    @Before
    public void startCall() {
        runner.run("0 tick", "0 connected 1", "0 welcome 1 0 n1 " + LIMIT, "0 attached 1 1 100",
                "0 call 1 1 1 100 work");
    }

    @Test
    public void onlyFirstDialAfterHeartbeatTimeoutIsShort() {
        assertContains("dial 2 http://a:1\n  wake Some(12s)", runner.run("10 tick", "11 tick"));
        runner.run("12 tick", "13 tick", "13 lost 3", "14 tick", "14 lost 4");
        assertContains("dial 5 http://a:1\n  wake None", runner.run("15 tick"));
    }

    @Test
    public void callIsListedIfItsUploadIsInterrupted() {
        runner.run("0 done 1 " + HUGE, "100 ping 1 0 1", "100 lost 1");
        assertContains("finished [] gone [t1] all", runner.run("101 tick", "101 connected 2", "101 welcome 2 0 n1"));
    }

    @Test
    public void callIsListedAfterSlowUpload() {
        runner.run("0 done 1 " + HUGE, "100 ping 1 0 1", "100 written 1", "100 lost 1");
        assertContains("finished [] gone [t1] all", runner.run("101 tick", "101 connected 2", "101 welcome 2 0 n1"));
    }

    @Test
    public void callIsListedOnceAfterEachInterruptedReplay() {
        runner.run("0 done 1 " + 17 * Limits.MIB, "0 lost 1");
        assertContains("finished [t1] gone [] all", runner.run("1 tick", "1 connected 2", "1 welcome 2 0 n1"));
        runner.run("1 attached 2 1 100 resumed", "100 ping 2 0 1", "100 lost 2");
        assertContains("finished [] gone [t1] all", runner.run("101 tick", "101 connected 3", "101 welcome 3 0 n1"));
    }

    @Test
    public void payloadLimitOutlivesTheConnection() {
        runner.run("1 lost 1", "2 done 1 " + 17 * Limits.MIB, "2 connected 2", "2 welcome 2 0 n1 " + LIMIT);
        assertContains("bytes " + 17 * Limits.MIB + " again", runner.run("2 attached 2 1 100 resumed"));
    }

    private static void assertContains(String expected, String output) {
        assertTrue(output, output.contains(expected));
    }
}
