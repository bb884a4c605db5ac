import rollcall.device.Device;
import rollcall.device.Reply;

/** A device that uses the Java library. Usage: {@code EchoDevice URL NAME CAPACITY} */
public final class EchoDevice {
    private EchoDevice() {
    }

    /** Serves until the process is killed. */
    public static void main(String[] arguments) {
        Device.builder(arguments[1])
                .group(arguments[1])
                .capacity(Integer.parseInt(arguments[2]))
                .action("echo", call -> Reply.bytes(call.payload()))
                .action("zeros", call -> Reply.bytes(new byte[Integer.parseInt(call.text().trim())]))
                .connect(arguments[0]);
    }
}
