package rollcall.device.internal.core;

import static java.util.Arrays.asList;
import static org.junit.Assert.assertEquals;

import org.junit.Test;

/** Tests the selection of servers. */
public class ServersTest {
    @Test
    public void restoredAddressesFollowTheConfiguredOnesKeepTlsAndNeverReplaceNewerOnes() {
        Servers servers = new Servers(asList("wss://a:1", "wss://b:1"));
        String first = servers.next(0);
        servers.restore(asList("http://c:1", "a:1"));
        assertEquals(asList("wss://a:1", "wss://b:1", "wss://c:1"), asList(first, servers.next(0), servers.next(0)));
        servers.learn(asList());
        servers.restore(asList("c:1"));
        assertEquals(2, servers.size());
    }
}
