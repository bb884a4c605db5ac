package rollcall.device;

import java.io.File;
import java.io.IOException;
import java.io.OutputStream;
import java.util.Arrays;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import rollcall.device.internal.util.TextFiles;

/**
 * The device that the integration tests in {@code cluster-tests} run against real nodes. It prints
 * its states, and stops gracefully on SIGTERM.
 *
 * <p>Usage: {@code ClusterDevice ID GROUP URL[,URL...] [SETTING=VALUE...]}
 */
public final class ClusterDevice {
    private static final AtomicInteger COUNT = new AtomicInteger();
    private static final Semaphore RELEASES = new Semaphore(0);

    private static volatile Device device;

    private ClusterDevice() {
    }

    public static void main(String[] arguments) throws Exception {
        Device.Builder builder = Device.builder(arguments[0]).group(arguments[1]).listener(System.out::println)
                .action("echo", call -> Reply.bytes(call.payload(), call.contentType())
                        .withMetadata("trace", String.valueOf(call.metadata("trace"))))
                .action("fail", call -> {
                    throw new AssertionError("broken");
                })
                .action("zeros", call -> Reply.bytes(new byte[Integer.parseInt(call.text())]))
                .action("pattern", ClusterDevice::pattern)
                .action("count", call -> Reply.text("" + COUNT.incrementAndGet()))
                .action("emit", call -> Reply.text("" + device.emitJson("door", call.text())))
                .action("who", call -> Reply.text(call.caller() + " " + call.text())
                        .withMetadata("Trace", String.valueOf(call.metadata().get("Trace"))))
                .action("relay", ClusterDevice::relay)
                .action("hold", ClusterDevice::hold)
                .action("release", call -> {
                    RELEASES.release();
                    return Reply.empty();
                })
                .action("learn", call -> {
                    device.addAction(call.text(), learned -> Reply.text(learned.action()));
                    return Reply.empty();
                });
        for (String setting : Arrays.copyOfRange(arguments, 3, arguments.length)) {
            String value = setting.split("=", 2)[1];
            switch (setting.split("=", 2)[0]) {
                case "ca": builder.ca(new File(value)); break;
                case "grace": builder.grace(Long.parseLong(value), TimeUnit.SECONDS); break;
                case "token": builder.token(value); break;
                case "key": builder.keyFile(new File(value)); break;
                case "enrol": builder.enrolmentToken(TextFiles.read(new File(value))); break;
                case "cert": builder.clientCertificate(new File(value + ".pem"), new File(value + "-key.pem")); break;
                default: throw new IllegalArgumentException(setting);
            }
        }
        device = builder.connect(arguments[2].split(","));
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            device.close();
            System.out.println("final state: " + device.state());
        }));
    }

    /** Calls the action in the payload as this device, and describes the result. */
    private static Reply relay(Call call) throws InterruptedException {
        try {
            Answer answer = device.call(call.group(), call.text()).text("é").metadata("Trace", "a+b, c").idempotent()
                    .send();
            return Reply.text(call.caller() + " " + answer.text() + " " + answer.metadata());
        } catch (CallException e) {
            return Reply.text(e.reason() + " " + e.outcome());
        }
    }

    /** Streams as many bytes as the payload specifies, where byte {@code i} is {@code i % 251}. */
    static Reply pattern(Call call) throws IOException {
        long length = Long.parseLong(call.text().trim());
        byte[] block = new byte[10_000];
        try (OutputStream out = call.stream("application/octet-stream")) {
            for (long start = 0; start < length; start += block.length) {
                int count = (int) Math.min(block.length, length - start);
                for (int i = 0; i < count; i++) {
                    block[i] = (byte) ((start + i) % 251);
                }
                out.write(block, 0, count);
            }
        }
        return null;
    }

    /** Runs until the action {@code release} is called, and replies with the number of its execution. */
    private static Reply hold(Call call) throws InterruptedException {
        int execution = COUNT.incrementAndGet();
        System.out.println("holding " + call.text());
        try {
            RELEASES.acquire();
        } catch (InterruptedException e) {
            System.out.println("interrupted " + call.text());
            throw e;
        }
        return Reply.text("" + execution);
    }
}
