package android.content;

import java.io.File;

public abstract class Context {
    public static final String CONNECTIVITY_SERVICE = "connectivity";
    public static final String POWER_SERVICE = "power";

    public abstract Context getApplicationContext();

    public abstract Object getSystemService(String name);

    public abstract int checkSelfPermission(String permission);

    public abstract File getNoBackupFilesDir();

    public abstract Intent registerReceiver(BroadcastReceiver receiver, IntentFilter filter);

    public abstract void unregisterReceiver(BroadcastReceiver receiver);
}
