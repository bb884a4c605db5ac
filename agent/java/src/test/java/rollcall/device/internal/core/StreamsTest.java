package rollcall.device.internal.core;

import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertNull;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import org.junit.Before;
import org.junit.Test;

/** Tests streams in the state machine: timers, capacity, reconnects and shutdown. */
public class StreamsTest {
    private final ScriptRunner runner = new ScriptRunner();

    @Before
    public void start() throws IOException {
        runner.run("devices 1 1 *", "0 tick", "0 connected 1", "0 welcome 1 0 n1", "0 attached 1 1 100",
                "0 stream 1 1 1 100 work open");
        runner.queue.write(new byte[250], 0, 250);
    }

    @Test
    public void openingReplyAndPartsFitThePayloadLimit() {
        expect("1 produced 1", "send 1/1 streams 1", "bytes 100 [more " + ScriptRunner.STREAM_ID + "]");
        expect("1 stream 1 1 2 100 work read 0 0 999", "bytes 100 [data]");
        runner.run("1 done 1");
        expect("1 stream 1 1 3 100 work read 1 1 999", "bytes 50 [last]");
    }

    @Test
    public void capacityIsUsedUntilStreamIsClosedAndHandlerHasStopped() {
        runner.run("1 produced 1");
        expect("1 call 1 1 2 100 work 30", "refused tag 2 BUSY");
        expect("1 stream 1 1 3 100 work close", "abort 1", "[done]");
        expect("1 call 1 1 4 100 work 30", "refused tag 4 BUSY");
        expect("1 stream 1 1 5 100 work keep", "[gone]");
        expect("1 stopped 1", "send 1/1 streams 0");
        expect("1 call 1 1 6 100 work 30", "start 2");
    }

    @Test
    public void invalidRequestsLeaveTheStreamOpen() {
        expect("1 stream 1 1 2 100 work keep", "[gone]");
        runner.run("1 produced 1");
        expect("1 stream 1 1 3 100 other close", "[gone]");
        expect("1 stream 1 1 4 100 work write 0", "error", "not a tunnel");
        expect("1 stream 1 1 5 100 work close 1", "error", "malformed");
        expect("1 call 1 1 6 100 rollcall.stream 30", "error", "malformed");
        expect("1 stream 1 1 7 100 work read 1 1 9", "error", "out of order");
        expect("1 stream 1 1 8 99 work close", "refused tag 8 STALE_EPOCH");
        expect("1 stream 1 1 9 100 work keep", "[done]");
    }

    @Test
    public void heldReadEndsWithWaitCancelOrClose() {
        runner.run("1 produced 1");
        expect("1 stream 1 1 2 100 work read 5 0 999", "wake Some(6s)");
        expect("6 tick", "tag 2", "[wait]");
        runner.run("6 stream 1 1 3 100 work read 5 0 999", "6 stream 1 1 4 100 work read 6 0 999");
        expect("6 cancel 1 1 3", "cancelled tag 3");
        assertFalse(expect("6 stream 1 1 5 100 work close", "tag 4", "[gone]", "[done]").contains("tag 3"));
    }

    @Test
    public void streamExpiresMinuteAfterItsLastRequest() {
        runner.run("1 produced 1", "5 stream 1 1 2 100 work keep", "6 lost 1");
        assertFalse(runner.run("64 tick").contains("abort"));
        expect("65 tick", "abort 1");
    }

    @Test
    public void cancellingTheOpeningCallClosesTheStream() {
        runner.run("1 produced 1");
        expect("1 cancel 1 1 1", "abort 1");
    }

    @Test
    public void outputAfterCancellationOpensNoStream() {
        assertFalse(runner.run("1 cancel 1 1 1", "1 produced 1").contains("streams"));
        expect("1 stopped 1", "cancelled tag 1");
    }

    @Test
    public void streamThatOpensOfflineIsReportedBeforeItsReply() {
        runner.run("1 network up", "1 produced 1", "1 connected 2");
        expect("1 welcome 2 0 n1", "running [] finished [t1]");
        expect("1 attached 2 1 101 replay", "send 2/1 streams 1", "tag 0 token t1", "[more ");
        expect("1 attached 2 1 102", "send 2/1 streams 1");
        // The new connection reuses tags.
        assertFalse(runner.run("1 cancel 2 1 1").contains("abort"));
        expect("1 cancel-token 2 1 t1", "abort 1");
    }

    @Test
    public void requestsAreNotResumed() {
        runner.run("1 produced 1", "1 stream 1 1 2 100 work read 0 0 9", "1 written -1",
                "1 stream 1 1 3 100 work read 5 0 999", "1 network up", "1 connected 2");
        expect("1 welcome 2 0 n1", "running [] finished [t1] gone [] all");
        assertFalse(runner.run("1 attached 2 1 101", "7 tick").contains("reply"));
        expect("7 stream 2 1 1 101 work read 0 0 999", "bytes 9 [data]");
    }

    @Test
    public void retiringConnectionDeliversItsParts() {
        runner.run("1 produced 1", "1 stream 1 1 2 100 work read 0 0 999", "1 away 1 0 GOING_AWAY", "2 tick",
                "2 connected 2", "2 welcome 2 0 n2", "2 attached 2 1 101");
        assertFalse(runner.run("2 superseded 1 1 101 same").contains("end 1"));
        expect("2 written -1", "end 1");
    }

    @Test
    public void stoppingDeviceServesStreamsForTheGracePeriod() {
        assertFalse(runner.run("1 produced 1", "1 stop 3").contains("detach"));
        expect("2 stream 1 1 2 100 work read 0 0 999", "[data]");
        runner.run("2 stream 1 1 3 100 work read 5 0 999");
        expect("4 tick", "[gone]", "abort 1", "detach");
    }

    @Test
    public void stoppingDeviceWaitsUntilFinishedStreamIsRead() {
        assertFalse(runner.run("1 produced 1", "1 done 1", "1 stop 3").contains("detach"));
        expect("2 stream 1 1 2 100 work close", "streams 0", "[done]", "ack request");
        expect("2 ack 1 0", "detach");
    }

    @Test
    public void secondCallWithTheSameStreamIdIsCollected() {
        runner.run("devices 1 2", "0 tick", "0 connected 1", "0 welcome 1 0 n1", "0 attached 1 1 100",
                "0 stream 1 1 1 100 work open");
        expect("0 stream 1 1 2 100 work open", "start 2");
        assertNull(runner.queue);
    }

    /** Runs a line, and checks that its output contains the given strings in order. */
    private String expect(String line, String... effects) {
        String output = runner.run(line);
        int position = output.indexOf('\n');
        for (String effect : effects) {
            position = output.indexOf(effect, position);
            assertTrue("expected " + effect + " in " + output, position >= 0);
        }
        return output;
    }
}
