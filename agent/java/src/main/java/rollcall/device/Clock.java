package rollcall.device;

/** Nanoseconds since the device was created. Unlike the platform's time, this is never negative. */
final class Clock {
    private final Platform platform;
    private final long origin;

    Clock(Platform platform) {
        this.platform = platform;
        this.origin = platform.nanoTime();
    }

    long now() {
        return platform.nanoTime() - origin;
    }
}
