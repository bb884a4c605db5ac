package rollcall.example;

import android.app.Notification;
import android.app.NotificationManager;
import android.content.Context;
import android.content.Intent;
import android.os.Build;
import android.util.Log;

/**
 * Calls the APIs of Android 8 by reflection, so that the example compiles against API 23. In an app
 * with AndroidX, use {@code NotificationCompat} and {@code ContextCompat} instead.
 */
final class Compat {
    private static final int ANDROID_8 = 26;
    private static final String CHANNEL = "connection";
    private static final int IMPORTANCE_LOW = 2;

    private Compat() {
    }

    static Notification.Builder notificationBuilder(Context context) {
        if (Build.VERSION.SDK_INT < ANDROID_8) {
            return new Notification.Builder(context);
        }
        try {
            Class<?> channelClass = Class.forName("android.app.NotificationChannel");
            Object channel = channelClass.getConstructor(String.class, CharSequence.class, int.class)
                    .newInstance(CHANNEL, "Connection", IMPORTANCE_LOW);
            NotificationManager.class.getMethod("createNotificationChannel", channelClass)
                    .invoke(context.getSystemService(NotificationManager.class), channel);
            return Notification.Builder.class.getConstructor(Context.class, String.class).newInstance(context, CHANNEL);
        } catch (ReflectiveOperationException e) {
            throw new IllegalStateException("cannot create a notification channel", e);
        }
    }

    static void startForegroundService(Context context, Intent service) {
        if (Build.VERSION.SDK_INT < ANDROID_8) {
            context.startService(service);
            return;
        }
        try {
            Context.class.getMethod("startForegroundService", Intent.class).invoke(context, service);
        } catch (ReflectiveOperationException e) {
            Log.e("RollcallExample", "Android refused to start the service", e);
        }
    }
}
