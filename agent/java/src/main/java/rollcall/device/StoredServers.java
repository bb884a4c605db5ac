package rollcall.device;

import java.io.IOException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicReference;
import rollcall.device.internal.core.Limits;
import rollcall.device.internal.util.Json;

/**
 * Keeps the addresses that nodes advertise in a {@link ServerStore}. The stored string names the
 * configured servers, and is ignored once they change.
 */
final class StoredServers {
    private final ServerStore store;
    private final String configured;
    /** Runs the operations on the store in the background, in order. */
    private final Executor executor;
    /** The content to write, if a write is queued. */
    private final AtomicReference<String> queued = new AtomicReference<>();
    /** The content of the store, or null if it is unknown. */
    private volatile String stored;

    StoredServers(ServerStore store, List<String> configured, Executor executor) {
        this.store = store;
        this.configured = join(configured);
        this.executor = executor;
    }

    /** Reads the addresses, and passes them to {@code listener} if they apply to the configured servers. */
    void load(final Listener listener) {
        executor.execute(new Runnable() {
            @Override
            public void run() {
                try {
                    listener.onLoaded(read());
                } catch (Throwable e) {
                    Log.warn("cannot read the stored node addresses", e);
                }
            }
        });
    }

    /** Stores the addresses if they have changed. */
    void save(List<String> addresses) {
        if (queued.getAndSet(encode(addresses)) != null) {
            return;
        }
        executor.execute(new Runnable() {
            @Override
            public void run() {
                try {
                    write(queued.getAndSet(null));
                } catch (Throwable e) {
                    Log.warn("cannot store the node addresses", e);
                }
            }
        });
    }

    private List<String> read() throws IOException {
        String text = store.loadServers();
        stored = text != null ? text : encode(Collections.<String>emptyList());
        Map<String, String> content = Json.strings(stored);
        String learned = content.get("learned");
        if (learned == null) {
            throw new IOException("the content is not a list of addresses");
        }
        List<String> addresses = new ArrayList<>();
        if (!learned.isEmpty() && configured.equals(content.get("configured"))) {
            addresses.addAll(Arrays.asList(learned.split(" ")));
        }
        return addresses;
    }

    private void write(String text) throws IOException {
        if (!text.equals(stored)) {
            stored = null;
            store.saveServers(text);
            stored = text;
        }
    }

    private String encode(List<String> addresses) {
        String learned = join(addresses.subList(0, Math.min(addresses.size(), Limits.LEARNED_SERVERS)));
        return Json.object("configured", configured, "learned", learned);
    }

    /** Sorts the items, so that a different order is not a change. */
    private static String join(List<String> items) {
        StringBuilder joined = new StringBuilder();
        for (String item : new TreeSet<>(items)) {
            joined.append(item).append(' ');
        }
        return joined.toString().trim();
    }

    interface Listener {
        void onLoaded(List<String> addresses);
    }
}
