package rollcall.device;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertThrows;

import java.io.IOException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.Test;

/** Tests error codes, rejections and the descriptions of actions. */
public class HandlerErrorTest extends DeviceFixture {
    private static final Handler EMPTY = call -> Reply.empty();

    @Test
    public void explicitErrorsSetCodeAndRejected() throws Exception {
        builder.action("jam", call -> {
            throw new HandlerException("tray 2", "JAM");
        }).action("reject", call -> {
            throw new RejectedException("no");
        }).action("late", call -> {
            call.stream("text/plain").write('a');
            throw new RejectedException("no");
        });
        MockNode.Peer peer = attach();
        peer.call(1, "jam");
        assertEquals("tray 2/JAM/0", error(peer));
        peer.call(2, "reject");
        assertEquals("no//1", error(peer));
        peer.call(3, "late");
        assertEquals("no//0", error(peer));
    }

    @Test
    public void rejectionIsCachedAndReplayed() throws Exception {
        AtomicInteger runs = new AtomicInteger();
        builder.action("reject", call -> {
            throw new RejectedException("run " + runs.incrementAndGet(), "BAD");
        });
        MockNode.Peer peer = attach();
        for (int tag = 1; tag <= 2; tag++) {
            peer.call(tag, "reject", out -> {
                out.string(5, "r");
                out.flag(11, true);
            });
            assertEquals("run 1/BAD/1", error(peer));
        }
        peer.socket.close();
        peer = node.accept().welcome();
        peer.send(3, out -> {
            out.number(2, 1);
            out.flag(4, true);
            out.flag(5, true);
        });
        peer.send(17, out -> out.string(1, "t1")); // Resend
        assertEquals("run 1/BAD/1", error(peer));
    }

    @Test
    public void rejectedServiceCallHasItsCodeAndIsAnOrdinaryFailureOfTheHandler() throws Exception {
        builder.action("nested", call -> Reply.text(device.call("g", "a").send().text()));
        MockNode.Peer peer = attach();
        FutureTask<Answer> direct = new FutureTask<>(device.call("g", "a").idempotent()::send);
        new Thread(direct).start();
        rejectServiceCall();
        CallException failure = (CallException) assertThrows(Exception.class, direct::get).getCause();
        assertEquals("REJECTED BAD", failure.reason() + " " + failure.errorCode());
        peer.call(1, "nested");
        rejectServiceCall();
        assertContains("REJECTED: no (NOT_EXECUTED)//0", error(peer));
    }

    @Test
    public void invalidCodeThrowsInTheConstructor() {
        assertEquals(64, new RejectedException("no", repeat('x', 64)).code().length());
        for (String code : new String[] {"two words", "é", "A\n", repeat('x', 65)}) {
            assertThrows(IllegalArgumentException.class, () -> new RejectedException("no", code));
        }
    }

    @Test
    public void descriptionsAreAnnounced() throws Exception {
        builder.action("page", "Prints a page", EMPTY);
        MockNode.Peer peer = attach();
        MockNode.Fields entry = peer.attach.message(5).message(5);
        assertEquals("page: Prints a page", entry.text(1) + ": " + entry.text(2));
        device.addAction("cut", "Cuts the paper", EMPTY);
        assertContains("Cuts the paper", peer.expect(MockNode.UPDATE).text(2));
    }

    @Test
    public void invalidDescriptionThrowsAtRegistration() {
        for (String description : new String[] {"a\nb", repeat('é', 129)}) {
            assertThrows(IllegalArgumentException.class, () -> builder.action("a", description, EMPTY));
        }
        for (int i = 0; i < 64; i++) {
            builder.action("a" + i, repeat('é', 128), EMPTY);
        }
        assertThrows(IllegalArgumentException.class, () -> builder.action("a", "x", EMPTY));
        builder.action("a", EMPTY);
    }

    private void rejectServiceCall() throws Exception {
        String body = "{\"code\":\"invalid_argument\",\"message\":\"no\",\"reason\":\"REJECTED\","
                + "\"outcome\":\"NOT_EXECUTED\",\"error_code\":\"BAD\"}";
        node.accept().readRequest().respond(400, "Content-Length: " + body.length() + "\r\n", body);
    }

    /** Returns the message, code and rejection flag of the next result. */
    static String error(MockNode.Peer peer) throws IOException {
        MockNode.Fields error = peer.expect(MockNode.RESULT).message(8);
        return error.text(1) + "/" + error.text(2) + "/" + error.number(3);
    }

    private static String repeat(char c, int count) {
        return new String(new char[count]).replace('\0', c);
    }
}
