package rollcall.example;

import android.content.BroadcastReceiver;
import android.content.Context;
import android.content.Intent;

/** Starts {@link DeviceService} again after a reboot or an update of the app. */
public final class BootReceiver extends BroadcastReceiver {
    static final String ENABLED = "enabled";

    @Override
    public void onReceive(Context context, Intent intent) {
        if (context.getSharedPreferences(DeviceService.PREFERENCES, Context.MODE_PRIVATE).getBoolean(ENABLED, false)) {
            Compat.startForegroundService(context, new Intent(context, DeviceService.class));
        }
    }
}
