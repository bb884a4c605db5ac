package rollcall.device;

import java.io.Closeable;

/** The default platform, which does not sleep and does not report network changes. */
final class JvmPlatform implements Platform {
    @Override
    public long nanoTime() {
        return System.nanoTime();
    }

    @Override
    public void acquireWakeLock() {
    }

    @Override
    public void releaseWakeLock() {
    }

    @Override
    public Closeable watchNetwork(NetworkListener listener) {
        return new Closeable() {
            @Override
            public void close() {
            }
        };
    }
}
