package android.os;

public abstract class SystemClock {
    public static long elapsedRealtimeNanos() {
        return System.nanoTime();
    }
}
