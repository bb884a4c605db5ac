package rollcall.device.android;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertNull;
import static org.junit.Assert.assertSame;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import android.content.BroadcastReceiver;
import android.content.Context;
import android.content.Intent;
import android.content.IntentFilter;
import android.net.ConnectivityManager;
import android.net.Network;
import android.os.PowerManager;
import android.security.NetworkSecurityPolicy;
import java.io.Closeable;
import java.io.File;
import java.io.IOException;
import java.security.KeyPair;
import java.security.Security;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import org.junit.Rule;
import org.junit.Test;
import org.junit.rules.TemporaryFolder;
import rollcall.device.Platform;

/** Runs the Android classes against fakes of Android's services, which extend the stubs. */
public class AndroidTest {
    @Rule
    public final TemporaryFolder folder = new TemporaryFolder();

    private final FakeContext context = new FakeContext();
    private final List<Boolean> changes = new ArrayList<>();
    private final Network wifi = new Network();
    private final Network cellular = new Network();

    @Test
    public void android6ReportsChangesFromBroadcasts() throws IOException {
        Closeable watch = new AndroidPlatform(context).watchNetwork(changes::add);
        for (Network network : Arrays.asList(null, wifi, wifi, cellular, null)) {
            context.connectivity.active = network;
            context.receiver.onReceive(context, new Intent());
        }
        assertEquals(Arrays.asList(false, true, true, false), changes);
        watch.close();
        assertNull(context.receiver);
    }

    @Test
    public void android7ReportsChangesOfTheDefaultNetwork() throws IOException {
        context.connectivity = new Android7Connectivity();
        context.connectivity.active = wifi;
        Closeable watch = new AndroidPlatform(context).watchNetwork(changes::add);
        ConnectivityManager.NetworkCallback callback = context.connectivity.callback;
        callback.onAvailable(wifi);
        callback.onAvailable(cellular);
        callback.onLost(wifi);
        assertEquals(Collections.singletonList(true), changes);
        callback.onLost(cellular);
        assertEquals(Arrays.asList(true, false), changes);
        watch.close();
        assertNull(context.connectivity.callback);
    }

    @Test
    public void holdsPartialWakeLock() {
        Platform platform = new AndroidPlatform(context);
        platform.acquireWakeLock();
        assertEquals(1, context.power.heldPartialLocks);
        platform.releaseWakeLock();
        assertEquals(0, context.power.heldPartialLocks);
    }

    @Test
    public void followsTheCleartextPolicyOfAndroid6AndLater() {
        AndroidPlatform platform = new AndroidPlatform(context);
        try {
            assertTrue(platform.permitsCleartext("node.example"));
            NetworkSecurityPolicy.instance = new Android6Policy();
            assertFalse(platform.permitsCleartext("lab.example"));
            NetworkSecurityPolicy.instance = new Android7Policy();
            assertTrue(platform.permitsCleartext("lab.example"));
            assertFalse(platform.permitsCleartext("node.example"));
        } finally {
            NetworkSecurityPolicy.instance = new NetworkSecurityPolicy();
        }
    }

    @Test
    public void namesMissingPermission() {
        context.denied = "android.permission.WAKE_LOCK";
        String message = assertThrows(IllegalStateException.class, () -> new AndroidPlatform(context)).getMessage();
        assertTrue(message, message.contains(context.denied));
    }

    @Test
    public void keyStoreNeverTakesAnEnrolledKeyForMissing() throws Exception {
        Security.addProvider(new FakeKeyStoreProvider());
        try {
            AndroidKeyStore store = new AndroidKeyStore(context, "device");
            assertNull(store.loadKey());
            KeyPair pair = store.generateKey();
            store.saveState("enrolled");
            assertEquals(pair.getPublic(), store.loadKey().getPublic());
            assertEquals("enrolled", new AndroidKeyStore(context, "device").loadState());
            store.saveServers("learned");
            assertEquals("learned", new AndroidKeyStore(context, "device").loadServers());
            FakeKeyStoreProvider.KEYS.clear();
            assertThrows(IOException.class, store::loadKey);
            store.delete();
            assertNull(store.loadServers());
            assertNull(store.loadKey());
        } finally {
            Security.removeProvider("AndroidKeyStore");
        }
    }

    @Test
    public void keyStoreKeepsBothKeysUntilTheReplacementIsCommitted() throws Exception {
        Security.addProvider(new FakeKeyStoreProvider());
        try {
            AndroidKeyStore store = new AndroidKeyStore(context, "device");
            KeyPair old = store.generateKey();
            KeyPair replacement = store.prepareReplacement();
            assertEquals(replacement.getPublic(), store.prepareReplacement().getPublic());
            assertEquals(old.getPublic(), store.loadKey().getPublic());
            store.commitReplacement();
            assertEquals(replacement.getPublic(), new AndroidKeyStore(context, "device").loadKey().getPublic());
            store.prepareReplacement();
            store.delete();
            assertEquals(Collections.emptyMap(), FakeKeyStoreProvider.KEYS);
        } finally {
            Security.removeProvider("AndroidKeyStore");
        }
    }

    /** Forbids all cleartext traffic. */
    public static class Android6Policy extends NetworkSecurityPolicy {
        @Override
        public boolean isCleartextTrafficPermitted() {
            return false;
        }
    }

    /** Adds an exception for one host, with the method that the library finds by reflection. */
    public static final class Android7Policy extends Android6Policy {
        public boolean isCleartextTrafficPermitted(String host) {
            return host.equals("lab.example");
        }
    }

    /** The connectivity service of Android 6. */
    public static class Connectivity extends ConnectivityManager {
        Network active;
        NetworkCallback callback;

        @Override
        public Network getActiveNetwork() {
            return active;
        }

        @Override
        public void unregisterNetworkCallback(NetworkCallback registered) {
            assertSame(callback, registered);
            callback = null;
        }
    }

    /** Adds the method that the library finds by reflection. */
    public static final class Android7Connectivity extends Connectivity {
        public void registerDefaultNetworkCallback(NetworkCallback registered) {
            callback = registered;
        }
    }

    private final class FakeContext extends Context {
        final PowerManager power = new PowerManager();
        Connectivity connectivity = new Connectivity();
        BroadcastReceiver receiver;
        String denied;

        @Override
        public Context getApplicationContext() {
            return this;
        }

        @Override
        public Object getSystemService(String name) {
            return name.equals(CONNECTIVITY_SERVICE) ? connectivity : power;
        }

        @Override
        public int checkSelfPermission(String permission) {
            return permission.equals(denied) ? -1 : 0;
        }

        @Override
        public File getNoBackupFilesDir() {
            return folder.getRoot();
        }

        @Override
        public Intent registerReceiver(BroadcastReceiver registered, IntentFilter filter) {
            receiver = registered;
            return null;
        }

        @Override
        public void unregisterReceiver(BroadcastReceiver registered) {
            assertSame(receiver, registered);
            receiver = null;
        }
    }
}
