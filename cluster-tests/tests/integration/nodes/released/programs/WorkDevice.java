import java.io.File;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.nio.file.StandardOpenOption;
import rollcall.device.Device;
import rollcall.device.Reply;

/** A device of the upgrade test. Usage: {@code WorkDevice EXECUTIONS URL,URL CA} */
public final class WorkDevice {
    private WorkDevice() {
    }

    public static void main(String[] arguments) throws Exception {
        Device.builder("java").group("fleet").capacity(16).ca(new File(arguments[2]))
                .action("work", call -> {
                    Files.write(Paths.get(arguments[0]), call.payload(),
                            StandardOpenOption.CREATE, StandardOpenOption.APPEND);
                    Thread.sleep(300);
                    return Reply.bytes(call.payload());
                })
                .connect(arguments[1].split(","));
    }
}
