import rollcall.device.Device;
import rollcall.device.Reply;

/** A device that uses the Java library. Usage: {@code EchoDevice.java URL NAME CAPACITY} */
public final class EchoDevice {
    private EchoDevice() {
    }

    /** Serves until the process is killed. */
    public static void main(String[] arguments) {
        Device.builder(arguments[1])
                .group(arguments[1])
                .capacity(Integer.parseInt(arguments[2]))
                .action("echo", call -> Reply.bytes(call.payload()))
                .connect(arguments[0]);
    }
}
