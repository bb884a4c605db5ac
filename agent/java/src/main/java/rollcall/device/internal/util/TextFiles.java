package rollcall.device.internal.util;

import java.io.ByteArrayOutputStream;
import java.io.File;
import java.io.FileInputStream;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.Array;
import java.nio.channels.FileChannel;
import java.nio.charset.StandardCharsets;

/** Reads and writes small files of credentials. {@code java.nio.file} requires Android 8. */
public final class TextFiles {
    private static final int MAX_BYTES = 4 * 1024 * 1024;

    private TextFiles() {
    }

    public static String read(File file) throws IOException {
        try (InputStream in = new FileInputStream(file)) {
            return read(in);
        }
    }

    /** Reads UTF-8, or UTF-16 with a byte order mark, which is what Windows PowerShell writes. */
    public static String read(InputStream in) throws IOException {
        ByteArrayOutputStream content = new ByteArrayOutputStream();
        byte[] buffer = new byte[4096];
        for (int count = in.read(buffer); count >= 0; count = in.read(buffer)) {
            content.write(buffer, 0, count);
            if (content.size() > MAX_BYTES) {
                throw new IOException("the file is larger than " + MAX_BYTES + " bytes");
            }
        }
        byte[] bytes = content.toByteArray();
        boolean isUtf16 = bytes.length >= 2 && (bytes[0] & 0xfe) == 0xfe;
        String text = new String(bytes, isUtf16 ? StandardCharsets.UTF_16 : StandardCharsets.UTF_8);
        return text.startsWith("\ufeff") ? text.substring(1) : text;
    }

    /** Replaces {@code target} atomically and durably with a file that only its owner can read. */
    public static void writePrivately(File target, String text) throws IOException {
        File file = target.getAbsoluteFile();
        // A file's permissions can only be set after it has been created. Create it in a private
        // directory, so that no other user can open it in between.
        File directory = new File(file.getPath() + ".tmp");
        File temporary = new File(directory, "new");
        if (!directory.mkdirs() && !directory.isDirectory()) {
            throw new IOException("cannot create the directory " + directory);
        }
        try {
            restrictToOwner(directory);
            try (FileOutputStream out = new FileOutputStream(temporary)) {
                restrictToOwner(temporary);
                out.write(text.getBytes(StandardCharsets.UTF_8));
                out.getFD().sync();
            }
            rename(temporary, file);
        } finally {
            temporary.delete();
            directory.delete();
        }
    }

    /** Replaces {@code target} atomically and durably with {@code source}. */
    public static void rename(File source, File target) throws IOException {
        // Windows does not rename over an existing file.
        boolean isRenamed = source.renameTo(target)
                || isWindows() && source.exists() && target.delete() && source.renameTo(target);
        if (!isRenamed) {
            throw new IOException("cannot replace " + target);
        }
        syncDirectory(target.getAbsoluteFile().getParentFile());
    }

    public static void delete(File file) throws IOException {
        if (!file.delete() && file.exists()) {
            throw new IOException("cannot delete " + file);
        }
    }

    /** Has no effect on file systems without POSIX permissions. */
    private static void restrictToOwner(File file) {
        if (file.setReadable(false, false) && file.setWritable(false, false) && file.setExecutable(false, false)) {
            file.setExecutable(file.isDirectory(), true);
        }
        file.setReadable(true, true);
        file.setWritable(true, true);
    }

    /** Makes a rename durable. Returns false on Windows and before Android 8, which cannot open a directory. */
    private static boolean syncDirectory(File directory) {
        try {
            Object path = File.class.getMethod("toPath").invoke(directory);
            Object options = Array.newInstance(Class.forName("java.nio.file.OpenOption"), 0);
            try (FileChannel channel = (FileChannel) FileChannel.class
                    .getMethod("open", Class.forName("java.nio.file.Path"), options.getClass())
                    .invoke(null, path, options)) {
                channel.force(true);
            }
            return true;
        } catch (ReflectiveOperationException | IOException e) {
            return false;
        }
    }

    private static boolean isWindows() {
        return File.separatorChar == '\\';
    }
}
