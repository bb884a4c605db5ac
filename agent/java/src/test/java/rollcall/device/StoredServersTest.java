package rollcall.device;

import static java.util.Arrays.asList;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertTrue;

import java.io.File;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import org.junit.Test;

/** Tests that an enrolled device keeps the addresses of nodes across restarts. */
public class StoredServersTest extends DeviceFixture {
    private final MemoryStore store = new MemoryStore();

    @Test
    public void restartedDeviceFindsLearnedNodeWithoutItsConfiguredOne() throws Exception {
        File keyFile = new File(folder.getRoot(), "key.pem");
        File serversFile = new File(folder.getRoot(), "key.pem.servers");
        MockNode first = node;
        device = builder.keyFile(keyFile).enrolmentToken("secret").connect(first.url());
        first.accept().readRequest().respond(200, "", "{\"cluster_id\": \"k\"}");
        node = new MockNode();
        first.accept().upgrade("").send(2, out -> out.string(8, "127.0.0.1:" + node.port())); // Welcome
        until(serversFile::exists);
        device.close();
        first.close();

        device = builder.connect(first.url());
        assertEquals("GET /v1/attach HTTP/1.1", node.accept().readRequest().requestLine);
        new FileKeyStore(keyFile).delete();
        assertFalse(serversFile.exists());
    }

    @Test
    public void listIsWrittenOnlyWhenItChangesAndAnEmptyOneClearsIt() {
        StoredServers servers = open(new ArrayList<>(), "a", "b");
        servers.save(asList());
        servers.save(asList("c:1", "d:1"));
        servers.save(asList("d:1", "c:1"));
        open(new ArrayList<>(), "b", "a").save(asList("c:1", "d:1"));
        assertEquals(1, store.writes);
        assertEquals(asList("c:1", "d:1"), load("b", "a"));
        servers.save(asList());
        assertEquals(asList(), load("a", "b"));
    }

    @Test
    public void listIsIgnoredIfTheConfiguredServersHaveChanged() {
        open(new ArrayList<>(), "a").save(asList("c:1"));
        assertEquals(asList(), load("a", "b"));
    }

    @Test
    public void damagedContentAndFailedWriteAreRepairedByTheNextList() {
        store.text = "{\"conf";
        List<String> loaded = new ArrayList<>();
        StoredServers servers = open(loaded, "a");
        assertTrue(loaded.isEmpty());
        store.isFull = true;
        servers.save(asList("c:1"));
        store.isFull = false;
        servers.save(asList("c:1"));
        assertEquals(asList("c:1"), load("a"));
    }

    private StoredServers open(List<String> loaded, String... configured) {
        StoredServers servers = new StoredServers(store, asList(configured), Runnable::run);
        servers.load(loaded::addAll);
        return servers;
    }

    private List<String> load(String... configured) {
        List<String> loaded = new ArrayList<>();
        open(loaded, configured);
        return loaded;
    }

    private static final class MemoryStore implements ServerStore {
        String text;
        int writes;
        boolean isFull;

        @Override
        public String loadServers() {
            return text;
        }

        @Override
        public void saveServers(String servers) throws IOException {
            if (isFull) {
                throw new IOException("full");
            }
            text = servers;
            writes++;
        }
    }
}
