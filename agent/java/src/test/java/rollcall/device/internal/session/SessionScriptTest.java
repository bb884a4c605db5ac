package rollcall.device.internal.session;

import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertNull;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.ProtocolException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import java.util.stream.Collectors;
import org.junit.Test;
import rollcall.device.internal.wire.Outcome;
import rollcall.device.internal.wire.StreamControl;
import rollcall.device.internal.wire.ToNode;

/** Runs the scripts of {@code proto/session/scripts}. */
public class SessionScriptTest {
    @Test
    public void frameScheduler() throws IOException {
        FrameScheduler<String, String> frames = new FrameScheduler<>(10);
        check("frame_scheduler.txt", words -> {
            switch (words[0]) {
                case "control": frames.pushControl(words[1]); break;
                case "small": Collections.nCopies(times(words, 2), words[1]).forEach(frames::pushSmall); break;
                case "payload": frames.pushLarge(transfer(words[1], null, number(words[2])), true); break;
                case "large": frames.pushLarge(transfer(words[1], words[1], number(words[2])), true); break;
                case "window": frames.setWindow(number(words[1])); break;
                case "credit": frames.addCredit(words[1], number(words[2])); break;
                case "drop": return frames.drop(words[1]) + " bytes";
                case "pop":
                    List<String> sent = new ArrayList<>();
                    int noLimit = Integer.MAX_VALUE;
                    for (String frame = frames.pop(noLimit); frame != null; frame = frames.pop(noLimit)) {
                        sent.add(frame);
                    }
                    return sent.isEmpty() ? "nothing" : String.join(" ", sent);
                default: throw new AssertionError(words[0]);
            }
            return "";
        });
    }

    @Test
    public void resultQueue() throws IOException {
        SendQueue queue = new SendQueue(10);
        check("result_queue.txt", words -> {
            switch (words[0]) {
                case "pong":
                    Collections.nCopies(times(words, 1), new ToNode.Pong(1)).forEach(pong -> queue.push(0, pong));
                    break;
                case "result":
                    Outcome reply = Outcome.reply(new byte[number(words[3])], "", Collections.emptyMap());
                    int tag = number(words[2]);
                    queue.pushResult(number(words[1]), tag, new ToNode.Result(tag, new byte[0], 1, reply));
                    break;
                case "ack-request": queue.requestAck(); break;
                case "window": queue.setWindow(number(words[1])); break;
                case "credit": queue.addCredit(number(words[1]), number(words[2]), number(words[3])); break;
                case "cancel": queue.cancel(number(words[1]), number(words[2])); break;
                case "discard": queue.discard(number(words[1])); break;
                case "send":
                    List<String> sent = new ArrayList<>();
                    for (SendQueue.Outgoing next = queue.pop(); next != null; next = queue.pop()) {
                        sent.add(describe(next.frame) + (next.call == SendQueue.NO_CALL ? "" : "!"));
                    }
                    return String.join(" ", sent);
                default: throw new AssertionError(words[0]);
            }
            return "";
        });
        assertEquals(0, queue.size());
    }

    @Test
    public void receiveCredit() throws IOException {
        ReceiveCredit<String> credit = new ReceiveCredit<>(10);
        check("receive_credit.txt", words -> {
            List<String> effects = new ArrayList<>();
            switch (words[0]) {
                case "begin": credit.begin(words[1], number(words[2])); break;
                case "take":
                    if (!credit.tryAdmit(words[1], number(words[2]))) {
                        effects.add(words[1] + " is refused");
                    }
                    break;
                case "pass": credit.letPass(words[1], number(words[2])); break;
                case "end": credit.end(words[1]); break;
                default: throw new AssertionError(words[0]);
            }
            for (ReceiveCredit.Grant<String> grant = credit.nextGrant(); grant != null; grant = credit.nextGrant()) {
                effects.add(grant.key + " " + grant.bytes);
            }
            return String.join("\n", effects);
        });
    }

    @Test
    public void idempotency() throws IOException {
        check("idempotency.txt", new IdempotencyScript()::run);
    }

    @Test
    public void stream() throws IOException {
        check("stream.txt", new StreamScript()::run);
    }

    @Test
    public void chunksMustMatchTheAnnouncedLength() throws IOException {
        Assembly assembly = new Assembly(new byte[] {1}, 3);
        assertNull(assembly.push(new byte[] {2}, false));
        assertArrayEquals(new byte[] {1, 2, 3}, assembly.push(new byte[] {3}, true));
        assertThrows(ProtocolException.class, () -> new Assembly(new byte[1], 3).push(new byte[1], true));
        assertThrows(ProtocolException.class, () -> new Assembly(new byte[1], 3).push(new byte[2], false));
        assertThrows(ProtocolException.class, () -> new Assembly(new byte[1], 3).push(new byte[3], true));
    }

    /** {@code run} takes the words of an input, and returns its effects. */
    static void check(String name, Function<String[], String> run) throws IOException {
        String script = String.join("\n", Files.readAllLines(Paths.get("../../proto/session/scripts", name)));
        assertTrue(script.contains("\n---"));
        for (String block : script.split("\n\n")) {
            String[] parts = block.split("\n---", 2);
            if (parts.length == 2) {
                String effects = Arrays.stream(parts[0].split("\n")).filter(line -> !line.startsWith("#"))
                        .map(line -> run.apply(line.split(" +"))).filter(effect -> !effect.isEmpty())
                        .map(effect -> "\n" + effect).collect(Collectors.joining());
                assertEquals(parts[0], parts[1], effects);
            }
        }
    }

    private static FrameScheduler.Transfer<String, String> transfer(String key, String opening, int bytes) {
        return new FrameScheduler.Transfer<String, String>(key, opening, bytes) {
            @Override
            String chunk(int fromEnd, int length) {
                return key + "+" + length + (fromEnd == length ? "." : "");
            }
        };
    }

    private static String describe(ToNode frame) {
        if (frame instanceof ToNode.Chunk) {
            return (((ToNode.Chunk) frame).last ? "l" : "c") + ((ToNode.Chunk) frame).tag;
        }
        if (frame instanceof ToNode.Cancelled) {
            return "x" + ((ToNode.Cancelled) frame).tag;
        }
        if (frame instanceof ToNode.AckRequest) {
            return "a";
        }
        return frame instanceof ToNode.Result ? "r" + ((ToNode.Result) frame).tag : "p";
    }

    private static int number(String word) {
        return Integer.parseInt(word);
    }

    private static int times(String[] words, int index) {
        return words.length > index ? number(words[index]) : 1;
    }

    private static final class StreamScript {
        private OutputQueue output;
        private StreamBuffer<String> buffer;
        private long now;

        String run(String[] words) {
            List<String> effects = new ArrayList<>();
            switch (words[0]) {
                case "new":
                    output = new OutputQueue(10);
                    buffer = new StreamBuffer<>(output);
                    now = 0;
                    break;
                case "push": push(words[1].getBytes(StandardCharsets.UTF_8)); break;
                case "take": effects.add(text(buffer.takeOpening(number(words[1])))); break;
                case "end": buffer.end(null); break;
                case "fail": buffer.end(words[1]); break;
                case "read": read(words, effects); break;
                case "cancel": assertTrue(buffer.cancel(words[1])); break;
                case "pass": now += TimeUnit.SECONDS.toNanos(number(words[1])); break;
                case "room": effects.add(output.hasRoom() ? "room" : "full"); break;
                default: throw new AssertionError(words[0]);
            }
            for (StreamBuffer.Reply<String> next = buffer.nextReply(now); next != null; next = buffer.nextReply(now)) {
                effects.add(describe(next));
            }
            return String.join("\n", effects);
        }

        private void push(byte[] bytes) {
            assertTrue("the write would block", output.hasRoom());
            try {
                output.write(bytes, 0, bytes.length);
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        }

        private void read(String[] words, List<String> effects) {
            StreamControl read = StreamControl.parse(
                    String.join(" ", "read", "0123456789abcdef0123456789abcdef", words[2], words[3], words[4]));
            if (read == null) {
                effects.add(words[1] + " malformed");
                return;
            }
            long remaining = TimeUnit.SECONDS.toNanos(number(words[5]));
            StreamBuffer.Reply<String> immediate =
                    buffer.read(words[1], read.part, read.received, (int) read.maxBytes, remaining, now);
            if (immediate != null) {
                effects.add(describe(immediate));
            }
        }

        private String describe(StreamBuffer.Reply<String> reply) {
            String status = reply.request + " " + reply.status.name().toLowerCase(Locale.ROOT).replace('_', '-');
            switch (reply.status) {
                case DATA: return status + " " + text(reply.payload);
                case LAST: return status + " " + text(reply.payload);
                case FAILED: return status + " " + buffer.failure();
                default: return status;
            }
        }

        private static String text(byte[] bytes) {
            return "[" + new String(bytes, StandardCharsets.UTF_8) + "]";
        }
    }

    /** Keeps the waiters of each execution, which in the library is the job of the call table. */
    private static final class IdempotencyScript {
        private final IdempotencyTable<List<String>, String> table = new IdempotencyTable<>(100, 3, 1_000);
        private final Map<String, List<String>> waiters = new HashMap<>();
        private final Map<String, String> stops = new HashMap<>();

        String run(String[] words) {
            int now = number(words[0]);
            String subject = words[2];
            switch (words[1]) {
                case "call": return find(words[3], words[4], now, subject);
                case "find": return find(subject, words[3], now, null);
                case "started":
                    stops.put(subject, "stop " + subject);
                    return "";
                case "executed":
                    table.finish(subject, waiters.get(subject), "answer of " + subject, number(words[3]), now);
                    return "answers [" + String.join(" ", waiters.remove(subject)) + "]";
                case "void":
                    table.forget(subject, waiters.get(subject));
                    return "answers [" + String.join(" ", waiters.remove(subject)) + "]";
                case "leave":
                case "vanish":
                    return leave(subject, words[1].equals("vanish"));
                default: throw new AssertionError(words[1]);
            }
        }

        private String find(String key, String payload, int now, String waiter) {
            byte[] digest = IdempotencyTable.digest("work", payload.getBytes(StandardCharsets.UTF_8));
            IdempotencyTable.Known<List<String>, String> known = table.find(key, now);
            String name = waiter == null ? key : waiter;
            if (known == null && waiter == null) {
                return key + " is new";
            } else if (known == null) {
                waiters.put(key, new ArrayList<>(Collections.singleton(waiter)));
                stops.remove(key);
                table.begin(key, digest, waiters.get(key));
                return "execute " + key;
            } else if (!known.matches(digest)) {
                return name + " is refused: Conflict";
            } else if (known.result() != null) {
                return name + (waiter == null ? " has the " : " gets the ") + known.result();
            } else if (known.execution() == null) {
                return name + " is refused: Lost";
            } else if (known.execution().size() >= 3) {
                return name + " is refused: Crowded";
            } else if (waiter == null) {
                return key + " runs, stopped by " + stops.getOrDefault(key, "?");
            }
            known.execution().add(waiter);
            return waiter + " joins";
        }

        private String leave(String waiter, boolean vanishes) {
            for (Map.Entry<String, List<String>> entry : waiters.entrySet()) {
                if (!vanishes && entry.getValue().equals(Collections.singletonList(waiter))) {
                    return stops.get(entry.getKey());
                } else if (entry.getValue().remove(waiter)) {
                    return waiter + (vanishes ? " is gone" : " leaves the others");
                }
            }
            return "too late";
        }
    }
}
