package rollcall.device.android;

import android.content.BroadcastReceiver;
import android.content.Context;
import android.content.Intent;
import android.content.IntentFilter;
import android.net.ConnectivityManager;
import android.net.Network;
import java.io.Closeable;
import java.util.Objects;
import rollcall.device.Platform;

/** Reports changes of the default network. Android repeats its notifications, and those are ignored. */
final class NetworkWatch {
    private final Context context;
    private final ConnectivityManager connectivity;
    private final Platform.NetworkListener listener;
    /** Null if there is no network. */
    private Network current;

    NetworkWatch(Context context, Platform.NetworkListener listener) {
        this.context = context;
        this.connectivity = (ConnectivityManager) context.getSystemService(Context.CONNECTIVITY_SERVICE);
        this.listener = listener;
    }

    synchronized Closeable start() {
        current = connectivity.getActiveNetwork();
        Closeable registration;
        try {
            registration = registerCallback();
        } catch (ReflectiveOperationException e) {
            // This is Android 6, or the app has reached the limit of 100 callbacks.
            registration = registerReceiver();
        }
        if (current == null) {
            listener.onNetworkChanged(false);
        }
        return registration;
    }

    private Closeable registerCallback() throws ReflectiveOperationException {
        final ConnectivityManager.NetworkCallback callback = new ConnectivityManager.NetworkCallback() {
            @Override
            public void onAvailable(Network network) {
                switchTo(network);
            }

            @Override
            public void onLost(Network network) {
                lose(network);
            }
        };
        connectivity.getClass().getMethod("registerDefaultNetworkCallback", ConnectivityManager.NetworkCallback.class)
                .invoke(connectivity, callback);
        return new Closeable() {
            @Override
            public void close() {
                connectivity.unregisterNetworkCallback(callback);
            }
        };
    }

    private Closeable registerReceiver() {
        final BroadcastReceiver receiver = new BroadcastReceiver() {
            @Override
            public void onReceive(Context receivingContext, Intent intent) {
                switchTo(connectivity.getActiveNetwork());
            }
        };
        context.registerReceiver(receiver, new IntentFilter(ConnectivityManager.CONNECTIVITY_ACTION));
        return new Closeable() {
            @Override
            public void close() {
                context.unregisterReceiver(receiver);
            }
        };
    }

    private synchronized void switchTo(Network network) {
        if (!Objects.equals(network, current)) {
            current = network;
            listener.onNetworkChanged(network != null);
        }
    }

    /** The loss of a network can be reported after the switch to its successor. */
    private synchronized void lose(Network network) {
        if (Objects.equals(network, current)) {
            switchTo(null);
        }
    }
}
