package android.os;

public class PowerManager {
    public static final int PARTIAL_WAKE_LOCK = 1;

    /** For tests, which cannot extend the final class {@link WakeLock}. */
    public int heldPartialLocks;

    public WakeLock newWakeLock(int level, String tag) {
        return level == PARTIAL_WAKE_LOCK ? new WakeLock() : null;
    }

    public final class WakeLock {
        public void acquire() {
            heldPartialLocks++;
        }

        public void release() {
            heldPartialLocks--;
        }
    }
}
