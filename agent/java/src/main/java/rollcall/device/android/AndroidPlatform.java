package rollcall.device.android;

import android.content.Context;
import android.content.pm.PackageManager;
import android.os.PowerManager;
import android.os.SystemClock;
import android.security.NetworkSecurityPolicy;
import java.io.Closeable;
import rollcall.device.CleartextPolicy;
import rollcall.device.Platform;

/**
 * Makes a device reconnect when Android's default network changes, hold a partial wake lock while
 * calls run and while it reconnects, honour the app's cleartext policy, and use a clock that counts
 * during sleep. Several devices can share one instance.
 *
 * <p>The app needs the permissions {@code INTERNET}, {@code ACCESS_NETWORK_STATE} and
 * {@code WAKE_LOCK}.
 */
public final class AndroidPlatform implements Platform, CleartextPolicy {
    private static final String[] PERMISSIONS = {"INTERNET", "ACCESS_NETWORK_STATE", "WAKE_LOCK"};

    private final Context context;
    private final PowerManager.WakeLock wakeLock;

    /**
     * Keeps only the application context, so that an activity or service does not leak.
     *
     * @throws IllegalStateException if the manifest lacks a permission
     */
    public AndroidPlatform(Context context) {
        for (String permission : PERMISSIONS) {
            if (context.checkSelfPermission("android.permission." + permission) != PackageManager.PERMISSION_GRANTED) {
                throw new IllegalStateException("the app's manifest must request android.permission." + permission);
            }
        }
        // There is no application context yet in Application.attachBaseContext.
        Context application = context.getApplicationContext();
        this.context = application != null ? application : context;
        PowerManager power = (PowerManager) this.context.getSystemService(Context.POWER_SERVICE);
        this.wakeLock = power.newWakeLock(PowerManager.PARTIAL_WAKE_LOCK, "rollcall:calls");
    }

    @Override
    public long nanoTime() {
        return SystemClock.elapsedRealtimeNanos();
    }

    @Override
    public void acquireWakeLock() {
        wakeLock.acquire();
    }

    @Override
    public void releaseWakeLock() {
        wakeLock.release();
    }

    @Override
    public boolean permitsCleartext(String host) {
        NetworkSecurityPolicy policy = NetworkSecurityPolicy.getInstance();
        try {
            return (Boolean) policy.getClass().getMethod("isCleartextTrafficPermitted", String.class)
                    .invoke(policy, host);
        } catch (ReflectiveOperationException e) {
            // Android 6 has one policy for all hosts.
            return policy.isCleartextTrafficPermitted();
        }
    }

    @Override
    public Closeable watchNetwork(NetworkListener listener) {
        return new NetworkWatch(context, listener).start();
    }
}
