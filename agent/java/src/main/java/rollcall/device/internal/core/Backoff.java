package rollcall.device.internal.core;

/** Retry delays, as functions of the number of earlier failures and a random number from 0 to 1. */
public final class Backoff {
    private static final long DIAL_MIN = Limits.SECOND / 5;
    private static final long DIAL_MAX = 30 * Limits.SECOND;
    private static final long REFUSED_MIN = 2 * Limits.SECOND;
    private static final long MINUTE = 60 * Limits.SECOND;

    private Backoff() {
    }

    /** Returns the delay before the next dial. It doubles only after every server has been tried. */
    public static long dial(int failures, int servers, double random) {
        return doubled(DIAL_MIN, DIAL_MAX, failures / servers, random);
    }

    /** Returns the delay between dials while the platform reports that it has no network. */
    static long offline(double random) {
        return doubled(DIAL_MAX, DIAL_MAX, 0, random);
    }

    /** Returns the delay after rejected credentials. */
    static long refused(int failures, double random) {
        return doubled(REFUSED_MIN, MINUTE, failures, random);
    }

    /** Returns 60 to 90 seconds, so that two processes with one ID do not keep displacing each other. */
    static long superseded(double random) {
        return Math.round(MINUTE * (1 + random / 2));
    }

    /** Adds jitter to a delay that a node requested, because many devices may receive the same one. */
    static long advised(long delay, double random) {
        return Math.round(delay * (1 + random / 10));
    }

    private static long doubled(long min, long max, int times, double random) {
        return Math.round(Math.min(min << Math.min(times, 16), max) * (1 + random) / 2);
    }
}
