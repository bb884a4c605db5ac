package rollcall.device;

import java.util.logging.Level;
import java.util.logging.Logger;

/** Logging and error descriptions that cannot fail, although both run the application's code. */
final class Log {
    /** On Android, this writes to logcat. */
    private static final Logger LOGGER = Logger.getLogger("rollcall.device");

    private Log() {
    }

    static void warn(String message, Throwable cause) {
        log(Level.WARNING, message, cause);
    }

    static void log(Level level, String message, Throwable cause) {
        try {
            LOGGER.logp(level, null, null, Arguments.printable(message), cause);
        } catch (Throwable ignored) {
            // A log handler or the exception's own methods have failed.
        }
    }

    /** Returns the class name and message of an exception. */
    static String describe(Throwable error) {
        try {
            String message = error.getMessage();
            return error.getClass().getName() + (message == null ? "" : ": " + message);
        } catch (Throwable e) {
            return error.getClass().getName();
        }
    }
}
