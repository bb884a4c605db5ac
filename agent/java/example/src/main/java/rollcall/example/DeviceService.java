package rollcall.example;

import android.app.Notification;
import android.app.NotificationManager;
import android.app.PendingIntent;
import android.app.Service;
import android.content.Intent;
import android.content.SharedPreferences;
import android.os.BatteryManager;
import android.os.Handler;
import android.os.IBinder;
import android.os.Looper;
import android.util.Log;
import android.widget.Toast;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.util.concurrent.TimeUnit;
import rollcall.device.Call;
import rollcall.device.Device;
import rollcall.device.DeviceState;
import rollcall.device.Reply;
import rollcall.device.StateListener;
import rollcall.device.TokenSupplier;
import rollcall.device.android.AndroidKeyStore;
import rollcall.device.android.AndroidPlatform;

/** Keeps the device connected. Without a foreground service, Android ends the process or cuts its network. */
public final class DeviceService extends Service {
    static final String PREFERENCES = "rollcall";
    static final String SERVER = "server";
    static final String DEVICE_ID = "device_id";
    static final String ENROLMENT_TOKEN = "enrolment_token";

    private static final String TAG = "RollcallExample";
    private static final int NOTIFICATION_ID = 1;

    private final Handler mainThread = new Handler(Looper.getMainLooper());
    private Device device;

    @Override
    public int onStartCommand(Intent intent, int flags, int startId) {
        try {
            startForeground(NOTIFICATION_ID, notification(device == null ? "starting" : device.state().toString()));
            if (device == null) {
                device = connect(getSharedPreferences(PREFERENCES, MODE_PRIVATE));
            }
            return START_STICKY;
        } catch (IllegalStateException | IllegalArgumentException e) {
            // A setting is invalid, or Android 12 or later refuses a start from the background
            // because the app is not exempt from battery optimization.
            Log.e(TAG, "cannot start the device", e);
            Toast.makeText(this, e.getMessage(), Toast.LENGTH_LONG).show();
            stopSelf();
            return START_NOT_STICKY;
        }
    }

    @Override
    public void onDestroy() {
        if (device != null) {
            // Unlike close, this does not block the main thread.
            device.stop();
            device = null;
        }
    }

    @Override
    public IBinder onBind(Intent intent) {
        return null;
    }

    private Device connect(final SharedPreferences settings) {
        final BatteryManager battery = (BatteryManager) getSystemService(BATTERY_SERVICE);
        return withPrivateCa(Device.builder(settings.getString(DEVICE_ID, "")))
                .group("phones")
                .platform(new AndroidPlatform(this))
                .keyStore(new AndroidKeyStore(this, "device"))
                .enrolmentToken(new TokenSupplier() {
                    @Override
                    public String get() {
                        // Only called if the device has to enrol, so the token may be empty afterwards.
                        return settings.getString(ENROLMENT_TOKEN, "");
                    }
                })
                .heartbeat(3, TimeUnit.MINUTES)
                .action("battery", new rollcall.device.Handler() {
                    @Override
                    public Reply handle(Call call) {
                        int percent = battery.getIntProperty(BatteryManager.BATTERY_PROPERTY_CAPACITY);
                        return Reply.json("{\"percent\":" + percent + "}");
                    }
                })
                .listener(new StateListener() {
                    @Override
                    public void onStateChanged(DeviceState state) {
                        show(state);
                    }
                })
                .connect(settings.getString(SERVER, ""));
    }

    /** Trusts the CA in {@code src/main/assets/ca.pem}, or the system's CAs if the app has no such file. */
    private Device.Builder withPrivateCa(Device.Builder builder) {
        try {
            return builder.ca(getAssets().open("ca.pem"));
        } catch (FileNotFoundException e) {
            return builder;
        } catch (IOException e) {
            throw new IllegalStateException("cannot read the asset ca.pem", e);
        }
    }

    private void show(final DeviceState state) {
        mainThread.post(new Runnable() {
            @Override
            public void run() {
                // A notification that is posted after onDestroy would never be removed.
                if (device != null) {
                    getSystemService(NotificationManager.class).notify(NOTIFICATION_ID, notification(state.toString()));
                }
            }
        });
    }

    private Notification notification(String text) {
        Intent open = new Intent(this, MainActivity.class);
        return Compat.notificationBuilder(this)
                .setSmallIcon(android.R.drawable.stat_notify_sync)
                .setContentTitle("Rollcall")
                .setContentText(text)
                .setContentIntent(PendingIntent.getActivity(this, 0, open, PendingIntent.FLAG_IMMUTABLE))
                .build();
    }
}
