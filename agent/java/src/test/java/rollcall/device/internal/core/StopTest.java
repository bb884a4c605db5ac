package rollcall.device.internal.core;

import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import org.junit.Before;
import org.junit.Test;

/** Tests how long a stopping device waits for a call whose deadline is at 60 s. */
public class StopTest {
    private final ScriptRunner runner = new ScriptRunner();

    @Before
    public void start() throws IOException {
        runner.run("devices 1 1 *", "0 tick", "0 connected 1", "0 welcome 1 0 n1", "0 attached 1 1 100",
                "0 call 1 1 1 100 work 60");
    }

    @Test
    public void lateReplyHasTimeForItsAcknowledgement() {
        expectDetachAt(50, "1 stop", "40 ping 1 0 1", "40 done 1", "40 written 1");
    }

    @Test
    public void cancelledCallIsNotAwaited() {
        expectDetachAt(30, "1 stop", "20 cancel 1 1 1");
    }

    @Test
    public void callIsNotAwaitedBeyondItsDeadline() {
        expectDetachAt(70, "1 stop", "60 ping 1 0 1", "61 stop");
    }

    @Test
    public void explicitGracePeriodTakesPrecedence() {
        expectDetachAt(17, "1 stop", "2 stop 15");
    }

    private void expectDetachAt(int second, String... lines) {
        assertFalse(runner.run(lines).contains("detach"));
        assertFalse(runner.run((second - 1) + " ping 1 0 1").contains("detach"));
        assertTrue(runner.run(second + " ping 1 0 1").contains("detach"));
    }
}
