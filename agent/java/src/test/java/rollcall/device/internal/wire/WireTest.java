package rollcall.device.internal.wire;

import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertNull;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.math.BigInteger;
import java.net.ProtocolException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.junit.Test;

/** Tests the codec against the frames of the first release, and the close codes against the manual. */
public class WireTest {
    private static final int SLOT = 300;
    private static final long DURATION = 70_000_500_000_000L;

    @Test
    public void encodesReleasedFrames() throws IOException {
        Profile profile = new Profile(Arrays.asList("sign", "hz"), Collections.singletonMap("site", "hz1"),
                Arrays.asList("echo", "show"), 65_536);
        ToNode.Attach attach = new ToNode.Attach();
        attach.namespace = "blue";
        attach.deviceId = "phone-1";
        attach.instance = -1;
        attach.attachNumber = 3;
        attach.profile = profile;
        attach.clusterId = "k";
        attach.newestEpoch = 1L << 40;
        attach.resumeToken = bytes("resume");
        attach.running.addAll(Arrays.asList(bytes("runs"), bytes("runs too")));
        attach.finished.add(bytes("finished"));
        attach.gone.add(bytes("gone"));
        attach.listsAll = true;
        Outcome outcome = new Outcome(
                bytes("first part"), 70_000, "text/plain", Collections.singletonMap("key", "value"), "broken");
        List<ToNode> frames = Arrays.asList(attach, new ToNode.Update(4, profile), new ToNode.Detach("stopping"),
                new ToNode.Result(5, bytes("call"), 6, outcome), new ToNode.Cancelled(5, true, bytes("call")),
                new ToNode.Refused(5, RefusedReason.REPLY_LOST, "given up"), new ToNode.Pong(7), new ToNode.Started(5),
                new ToNode.Event("door", bytes("open"), ""), new ToNode.Credentials("secret"),
                new ToNode.Chunk(5, bytes("a part"), 2, 4), new ToNode.AckRequest(), new ToNode.Stopping(),
                new ToNode.Missing(Collections.singletonList(bytes("call")), 6), new ToNode.Ack(70_000));
        for (ToNode frame : frames) {
            ProtoWriter out = new ProtoWriter();
            frame.encode(SLOT, out);
            String name = frame.getClass().getSimpleName();
            assertArrayEquals(name, released("agent " + name), Arrays.copyOf(out.buffer(), out.size()));
        }
    }

    @Test
    public void decodesReleasedFrames() throws IOException {
        assertEquals(6, ((FromNode.Resend) decode(released("node Resend"))).epoch);
        assertEquals(70_000, ((FromNode.Ack) decode(released("node Ack"))).clockMillis);
        assertEquals(FromNode.AckRequest.class, decode(released("node AckRequest")).getClass());
        FromNode.Call call = (FromNode.Call) decode(released("node Call"));
        assertEquals("300 5 6 echo r 70000 text/plain {key=value} true sign " + DURATION,
                join(call.slot, call.tag, call.epoch, call.action, call.requestId, call.payloadBytes, call.contentType,
                        call.metadata, call.idempotent, call.group, call.remaining));
        assertArrayEquals(bytes("first part"), call.payload);
        FromNode.Welcome welcome = (FromNode.Welcome) decode(released("node Welcome"));
        assertEquals(join("n1", DURATION, Integer.MAX_VALUE, 65_536, "[n1:7401, n2:7401]", DURATION),
                join(welcome.node, welcome.heartbeatInterval, welcome.maxPayloadBytes, welcome.chunkBytes,
                        welcome.deviceAddrs, welcome.resumeWindow));
        FromNode.Closed refused = (FromNode.Closed) decode(released("node AttachRefused"));
        assertEquals(join("OVERLOADED full", DURATION, "[n2:7401]"),
                join(refused.code, refused.message, refused.retryAfter, refused.tryAddrs));
        FromNode.GoAway goAway = (FromNode.GoAway) decode(released("node GoAway"));
        assertEquals(join("GOING_AWAY drain", DURATION, "[n2:7401]"),
                join(goAway.code, goAway.message, goAway.reconnectAfter, goAway.preferAddrs));
        FromNode.Superseded superseded = (FromNode.Superseded) decode(released("node Superseded"));
        assertEquals("8 true", join(superseded.winnerEpoch, superseded.sameInstance));
        assertEquals(CloseCode.TOO_SLOW, ((FromNode.Closed) decode(released("node Closed"))).code);
        assertEquals(70_000, ((FromNode.Window) decode(released("node Window"))).bytes);
        assertEquals(70_000, ((FromNode.Credit) decode(released("node Credit"))).bytes);
        assertEquals(4, ((FromNode.Updated) decode(released("node Updated"))).updateNumber);
        assertArrayEquals(bytes("call"), ((FromNode.Cancel) decode(released("node Cancel"))).token);
    }

    @Test
    public void skipsUnknownFieldsAndFrames() throws IOException {
        FromNode ping = decode(hex("4a020807" + "f00701" + "fa0702aaaa" + "fd0700000000" + "f9070000000000000000"));
        assertEquals(7, ((FromNode.Ping) ping).number);
        assertNull(decode(hex("0801fa0700")));
        assertEquals(CloseCode.UNSPECIFIED, ((FromNode.Closed) decode(hex("6a020863"))).code);
    }

    @Test
    public void rejectsMalformedFrames() {
        for (String digits : "08 4a05 4a0208 0a00 4801 4a020a00 ffffffffffffffffffffff01 4b 0001".split(" ")) {
            assertThrows(digits, ProtocolException.class, () -> decode(hex(digits)));
        }
    }

    @Test
    public void longErrorIsCutAtCharacterBoundary() {
        String euros = String.join("", Collections.nCopies(5_000, "\u20ac"));
        assertEquals(euros.substring(0, 1024 / 3), Outcome.error(euros).error);
    }

    @Test
    public void closeCodesMatchTheManual() throws IOException {
        Map<String, String> phrases = new HashMap<>();
        phrases.put("RETRY", "with back-off|come back.*");
        phrases.put("ELSEWHERE", "on another .*");
        phrases.put("SLOWLY", "slowly.*");
        phrases.put("AFTER_MINUTE", "not for a minute.*");
        phrases.put("NEVER", "stop: .*");
        List<String> lines = Files.readAllLines(Paths.get("../../docs/devices/protocol.md"));
        int row = lines.indexOf("| code | why | do | how |") + 2;
        for (CloseCode code : CloseCode.values()) {
            String line = lines.get(row++);
            assertTrue(line, line.matches("\\| `" + code + "` .*\\| (" + phrases.get(code.reconnect.name()) + ") \\|"));
        }
        assertEquals("", lines.get(row));
    }

    private static FromNode decode(byte[] frame) throws IOException {
        return FromNode.decode(frame, 0, frame.length);
    }

    private static byte[] released(String name) throws IOException {
        return Files.readAllLines(Paths.get("../../proto/session/released/frames.txt")).stream()
                .filter(line -> line.startsWith(name + " ")).map(line -> hex(line.split(" ")[2])).findFirst().get();
    }

    private static byte[] hex(String digits) {
        byte[] bytes = new BigInteger("01" + digits, 16).toByteArray();
        return Arrays.copyOfRange(bytes, 1, bytes.length);
    }

    private static byte[] bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }

    private static String join(Object... values) {
        return Arrays.stream(values).map(String::valueOf).collect(Collectors.joining(" "));
    }
}
