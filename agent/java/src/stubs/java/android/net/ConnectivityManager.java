package android.net;

public abstract class ConnectivityManager {
    public static final String CONNECTIVITY_ACTION = "android.net.conn.CONNECTIVITY_CHANGE";

    public abstract Network getActiveNetwork();

    public abstract void unregisterNetworkCallback(NetworkCallback callback);

    public static class NetworkCallback {
        public void onAvailable(Network network) {
        }

        public void onLost(Network network) {
        }
    }
}
