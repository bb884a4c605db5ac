package rollcall.device.internal.core;

import java.math.BigDecimal;
import java.nio.charset.StandardCharsets;
import java.util.ArrayDeque;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.Queue;
import java.util.stream.Collectors;
import rollcall.device.internal.session.OutputQueue;
import rollcall.device.internal.session.SendQueue;
import rollcall.device.internal.wire.CloseCode;
import rollcall.device.internal.wire.FromNode;
import rollcall.device.internal.wire.Outcome;
import rollcall.device.internal.wire.Profile;
import rollcall.device.internal.wire.StreamControl;
import rollcall.device.internal.wire.ToNode;

/** Feeds script lines to the state machine, and prints its effects as the Rust agent's tests do. */
final class ScriptRunner implements Effects {
    static final String STREAM_ID = "0123456789abcdef0123456789abcdef";

    /** The output queue of the latest call. */
    OutputQueue queue;
    private final StringBuilder output = new StringBuilder();
    private Core core = create(2, Collections.singletonList("work"));
    /** The unread words of the current line. */
    private Queue<String> words;

    String run(String... lines) {
        output.setLength(0);
        for (String line : lines) {
            words = new ArrayDeque<>(Arrays.asList(line.split(" +")));
            if (line.startsWith("devices 1")) {
                words.remove();
                words.remove();
                core = create(number(), words.isEmpty() ? Collections.singletonList("work") : words);
            } else if (!line.isEmpty() && !line.startsWith("#")) {
                output.append("> ").append(line).append('\n');
                core.begin(duration(), 0.5);
                apply(words.remove());
                core.settle();
                print("wake " + option(core.wakeAt()));
            }
        }
        return output.toString();
    }

    private Core create(int capacity, Collection<String> actions) {
        Profile profile = new Profile(Collections.emptyList(), Collections.emptyMap(), actions, capacity);
        List<String> servers = Arrays.asList("http://a:1", "http://b:1", "http://c:1");
        return new Core(this, new Session("default", "d1", 7, profile), servers);
    }

    private void apply(String command) {
        switch (command) {
            case "tick": core.tick(); break;
            case "stop": core.stop(duration()); break;
            case "network": core.networkChanged(is("up")); break;
            case "done": core.finished(number(), Outcome.reply(payload(), "", Collections.emptyMap())); break;
            case "failed": core.finished(number(), Outcome.error("broken")); break;
            case "stopped": core.finished(number(), null); break;
            case "produced": core.produced(number(), ""); break;
            case "written": core.written(number()); break;
            case "connected": core.connected(number()); break;
            case "lost": core.lost(number(), new Loss("gone", code(), is("final"))); break;
            default:
                int connection = number();
                int slot = number();
                FromNode frame = command.matches("call|same|stream|chunk|cancel.*|credit")
                        ? callFrame(command) : sessionFrame(command);
                frame.slot = slot;
                core.received(connection, frame);
        }
    }

    private FromNode sessionFrame(String command) {
        switch (command) {
            case "ack":
                return new FromNode.Ack();
            case "resend":
                FromNode.Resend resend = new FromNode.Resend();
                resend.tokens.add(bytes(words.remove()));
                resend.epoch = 100;
                return resend;
            case "welcome":
                FromNode.Welcome welcome = new FromNode.Welcome();
                welcome.node = words.remove();
                welcome.heartbeatInterval = 5 * Limits.SECOND;
                welcome.maxPayloadBytes = words.isEmpty() ? 100 : number();
                welcome.chunkBytes = 10;
                return welcome;
            case "attached":
                FromNode.Attached attached = new FromNode.Attached();
                attached.clusterId = "k";
                attached.epoch = number();
                attached.resumed = is("resumed");
                attached.replay = is("replay");
                return attached;
            case "refused":
            case "closed":
                FromNode.Closed closed = new FromNode.Closed();
                closed.code = code();
                closed.message = "no";
                closed.retryAfter = duration();
                closed.tryAddrs.addAll(addresses());
                return closed;
            case "superseded":
                FromNode.Superseded superseded = new FromNode.Superseded();
                superseded.winnerEpoch = number();
                superseded.sameInstance = is("same");
                return superseded;
            case "away":
                FromNode.GoAway goAway = new FromNode.GoAway();
                goAway.code = code();
                goAway.reconnectAfter = duration();
                goAway.preferAddrs.addAll(addresses());
                goAway.message = "bye";
                return goAway;
            case "reauth":
                return new FromNode.Reauth();
            case "ping":
                FromNode.Ping ping = new FromNode.Ping();
                ping.number = number();
                return ping;
            default:
                throw new AssertionError("unknown command " + command);
        }
    }

    private FromNode callFrame(String command) {
        switch (command) {
            case "credit":
                FromNode.Credit credit = new FromNode.Credit();
                credit.tag = number();
                credit.bytes = number();
                return credit;
            case "cancel":
            case "cancel-token":
                FromNode.Cancel cancel = new FromNode.Cancel();
                cancel.tag = command.equals("cancel") ? number() : 0;
                cancel.token = bytes(words.isEmpty() ? "" : words.remove());
                return cancel;
            case "chunk":
                FromNode.Chunk chunk = new FromNode.Chunk();
                chunk.tag = number();
                chunk.data = payload();
                chunk.last = is("last");
                return chunk;
            case "stream":
                // Not in the shared scripts: TAG EPOCH ACTION VERB [NUMBER...]
                FromNode.Call request = new FromNode.Call();
                request.tag = number();
                request.token = bytes("t" + request.tag);
                request.epoch = number();
                String action = words.remove();
                String verb = words.remove();
                request.action = verb.equals("open") ? action : Core.STREAM_ACTION;
                request.metadata.put(StreamControl.ACTION_KEY, action);
                String control = verb + " " + STREAM_ID + " " + String.join(" ", words);
                request.metadata.put(StreamControl.KEY, control.trim());
                return request;
            default:
                FromNode.Call call = new FromNode.Call();
                call.tag = number();
                call.token = bytes("t" + call.tag);
                call.epoch = number();
                call.idempotent = command.equals("same");
                call.action = call.idempotent ? "work" : words.remove();
                call.requestId = call.idempotent ? words.remove() : "";
                call.remaining = call.idempotent ? 30 * Limits.SECOND : duration();
                byte[] payload = call.idempotent ? bytes(words.remove()) : payload();
                call.payload = Arrays.copyOf(payload, Math.min(payload.length, 10));
                call.payloadBytes = payload.length;
                call.reportStart = is("reports");
                return call;
        }
    }

    private int number() {
        return Integer.parseInt(words.remove());
    }

    private boolean is(String word) {
        return words.remove(word);
    }

    private long duration() {
        String word = words.isEmpty() ? "-" : words.remove();
        return word.equals("-") ? FromNode.UNSET : new BigDecimal(word).movePointRight(9).longValueExact();
    }

    private byte[] payload() {
        return new byte[words.isEmpty() ? 2 : number()];
    }

    private CloseCode code() {
        return words.isEmpty() ? CloseCode.UNSPECIFIED : CloseCode.valueOf(words.remove());
    }

    private List<String> addresses() {
        return words.isEmpty() ? Collections.emptyList() : Arrays.asList(words.remove().split(","));
    }

    @Override
    public void dial(int connection, String server) {
        print("dial " + connection + " " + server);
    }

    @Override
    public void setChunkBytes(int connection, int chunkBytes) {
        print("chunks " + connection + " of " + chunkBytes);
    }

    @Override
    public void cancelResult(int connection, long tag) {
        print("cancel result " + connection + "/1 tag " + tag);
    }

    @Override
    public void addCredit(int connection, long tag, int bytes) {
        print("may send " + connection + "/1 tag " + tag + " bytes " + bytes);
    }

    @Override
    public void setWindow(int connection, int bytes) {
        print("window " + connection + " " + bytes);
    }

    @Override
    public void discard(int connection) {
        print("discard " + connection + "/1");
    }

    @Override
    public void send(int connection, int slot, ToNode frame) {
        print("send " + connection + "/" + slot + " " + describe(frame));
    }

    @Override
    public void sendResult(int connection, long call, ToNode.Result result) {
        print("reply " + connection + "/1 tag " + result.tag + " token " + text(result.token) + " epoch " + result.epoch
                + " bytes " + result.outcome.payload.length
                + (result.outcome.error == null ? "" : " error \"" + result.outcome.error + "\"")
                + (result.outcome.metadata.isEmpty() ? "" : " " + result.outcome.metadata.values())
                + (call == SendQueue.NO_CALL ? " again" : ""));
    }

    @Override
    public void renew(int connection) {
        print("renew " + connection);
    }

    @Override
    public void end(int connection) {
        print("end " + connection);
    }

    @Override
    public void drop(int connection) {
        print("drop " + connection);
    }

    @Override
    public void start(long call, FromNode.Call request, long deadline, OutputQueue outputQueue) {
        queue = outputQueue;
        print("start " + call + " on d1 bytes " + request.payload.length + " until " + option(deadline));
    }

    @Override
    public void abort(long call) {
        print("abort " + call);
    }

    @Override
    public void reportConnecting(String server) {
        print("state d1 Connecting { server: \"" + server + "\" }");
    }

    @Override
    public void reportAttached(String node, FromNode.Attached attached) {
        print("state d1 Attached { node: \"" + node + "\", epoch: " + attached.epoch + " }");
    }

    @Override
    public void reportWaiting(String reason, long retryIn) {
        print("state d1 Waiting { why: \"" + reason + "\", retry_in: " + format(retryIn) + " }");
    }

    @Override
    public void reportRefused(CloseCode code, String message, long retryIn) {
        print("state d1 " + refusal(code, message) + ", retry_in: " + format(retryIn) + " }");
    }

    @Override
    public void reportStopped(CloseCode code, String message) {
        print("state d1 Stopped(" + (code == null ? "Shutdown" : refusal(code, message) + " }") + ")");
    }

    @Override
    public void done() {
        print("done");
    }

    private void print(String line) {
        output.append("  ").append(line).append('\n');
    }

    private static String describe(ToNode frame) {
        if (frame instanceof ToNode.Attach) {
            ToNode.Attach attach = (ToNode.Attach) frame;
            return "attach " + attach.deviceId + " number " + attach.attachNumber + " newest " + attach.newestEpoch
                    + " running " + list(attach.running) + " finished " + list(attach.finished)
                    + " gone " + list(attach.gone) + (attach.listsAll ? " all" : "")
                    + (attach.stopping ? " stopping" : "");
        } else if (frame instanceof ToNode.Refused) {
            return "refused tag " + ((ToNode.Refused) frame).tag + " " + ((ToNode.Refused) frame).reason;
        } else if (frame instanceof ToNode.Cancelled) {
            ToNode.Cancelled cancelled = (ToNode.Cancelled) frame;
            return "cancelled tag " + cancelled.tag + " executed " + cancelled.executed
                    + (cancelled.token.length == 0 ? "" : " token " + text(cancelled.token));
        } else if (frame instanceof ToNode.AckRequest) {
            return "ack request";
        } else if (frame instanceof ToNode.Missing) {
            return "missing " + list(((ToNode.Missing) frame).tokens) + " epoch " + ((ToNode.Missing) frame).epoch;
        } else if (frame instanceof ToNode.Stopping) {
            return "stopping";
        } else if (frame instanceof ToNode.Started) {
            return "started tag " + ((ToNode.Started) frame).tag;
        } else if (frame instanceof ToNode.Credit) {
            return "credit tag " + ((ToNode.Credit) frame).tag + " bytes " + ((ToNode.Credit) frame).bytes;
        } else if (frame instanceof ToNode.Streams) {
            return "streams " + ((ToNode.Streams) frame).open;
        } else if (frame instanceof ToNode.Pong) {
            return "pong " + ((ToNode.Pong) frame).number;
        }
        return frame.getClass().getSimpleName().toLowerCase(Locale.ROOT);
    }

    private static String refusal(CloseCode code, String message) {
        String name = Arrays.stream(code.name().split("_"))
                .map(word -> word.charAt(0) + word.substring(1).toLowerCase(Locale.ROOT)).collect(Collectors.joining());
        return "Refused { code: " + name + ", message: \"" + message + "\"";
    }

    private static String option(long time) {
        return time == Limits.NEVER ? "None" : "Some(" + format(time) + ")";
    }

    /** Formats a duration like Rust's {@code Debug}. */
    private static String format(long nanos) {
        boolean inSeconds = nanos == 0 || nanos >= Limits.SECOND;
        String number = BigDecimal.valueOf(nanos, inSeconds ? 9 : 6).stripTrailingZeros().toPlainString();
        return number + (inSeconds ? "s" : "ms");
    }

    private static String list(List<byte[]> tokens) {
        return tokens.stream().map(ScriptRunner::text).sorted().collect(Collectors.joining(",", "[", "]"));
    }

    private static String text(byte[] bytes) {
        return new String(bytes, StandardCharsets.UTF_8);
    }

    private static byte[] bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }
}
