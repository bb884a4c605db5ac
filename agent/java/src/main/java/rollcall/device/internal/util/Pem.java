package rollcall.device.internal.util;

import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Reads and writes PEM blocks. */
public final class Pem {
    private Pem() {
    }

    public static String encode(String label, byte[] der) {
        String lines = Base64Codec.encode(der).replaceAll(".{1,64}", "$0\n");
        return "-----BEGIN " + label + "-----\n" + lines + "-----END " + label + "-----\n";
    }

    /** Returns the contents of all blocks with {@code label}, and fails if there is none. */
    public static List<byte[]> decode(String label, String text) throws IOException {
        Matcher block = Pattern.compile("-----BEGIN " + label + "-----([^-]*)-----END " + label).matcher(text);
        List<byte[]> blocks = new ArrayList<>();
        while (block.find()) {
            blocks.add(Base64Codec.decode(block.group(1)));
        }
        if (blocks.isEmpty()) {
            throw new IOException("found no PEM block \"BEGIN " + label + "\"");
        }
        return blocks;
    }
}
