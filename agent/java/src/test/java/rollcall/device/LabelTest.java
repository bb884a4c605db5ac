package rollcall.device;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertThrows;

import java.io.IOException;
import java.util.Map;
import java.util.TreeMap;
import org.junit.Test;
import rollcall.device.internal.wire.CloseCode;
import rollcall.device.internal.wire.ProtoReader;

/** Tests changes to the labels of a running device. */
public class LabelTest extends DeviceFixture {
    @Test
    public void changesShareAnUpdateAndOnlyRealOnesAreSent() throws Exception {
        builder.label("site", "hz1").label("version", "1");
        MockNode.Peer peer = attach();
        device.setLabel("version", "1");
        device.removeLabel("absent");
        peer.sync().sync();
        device.setLabel("version", "2");
        MockNode.Fields first = expectUpdate(peer, "{site=hz1, version=2}");
        device.setLabel("version", "3");
        device.removeLabel("site");
        confirm(peer.sync().sync(), first);
        MockNode.Fields second = expectUpdate(peer, "{version=3}");
        device.setLabel("version", "4");
        device.setLabel("version", "3");
        confirm(peer, second);
        peer.sync().sync();
    }

    @Test
    public void labelFromHandlerOutlastsNewAction() throws Exception {
        builder.action("upgrade", call -> {
            device.setLabel("version", "2");
            gate.acquire();
            return null;
        });
        MockNode.Peer peer = attach();
        peer.call(1, "upgrade");
        confirm(peer, expectUpdate(peer, "{version=2}"));
        device.addAction("late", call -> null);
        expectUpdate(peer, "{version=2}");
    }

    @Test
    public void newestLabelsSurviveReconnect() throws Exception {
        attachWithPendingUpdate().socket.close();
        assertNextSessionGetsNewestLabels();
    }

    @Test
    public void newestLabelsSurviveMove() throws Exception {
        attachWithPendingUpdate().goAway(CloseCode.GOING_AWAY);
        assertNextSessionGetsNewestLabels();
    }

    @Test
    public void invalidLabelThrowsAndChangesNothing() throws Exception {
        for (int i = 0; i < 32; i++) {
            builder.label("k" + i, "");
        }
        MockNode.Peer peer = attach();
        String[][] cases = {
            {"more", "", "at most 32 labels"}, {"k0", String.format("%129s", ""), "128 bytes"},
            {"k0", "a\nb", "control characters"}, {"", "v", "empty"}, {"rollcall.agent", "v", "reserved"},
        };
        for (String[] each : cases) {
            Exception error = assertThrows(IllegalArgumentException.class, () -> device.setLabel(each[0], each[1]));
            assertContains(each[2], error);
        }
        device.setLabel("k1", "v");
        Map<String, String> expected = labelsOf(peer.attach.bytes(5));
        expected.put("k1", "v");
        expectUpdate(peer, expected.toString());
    }

    private MockNode.Peer attachWithPendingUpdate() throws Exception {
        MockNode.Peer peer = attach();
        device.setLabel("version", "2");
        expectUpdate(peer, "{version=2}");
        return peer;
    }

    private void assertNextSessionGetsNewestLabels() throws Exception {
        MockNode.Peer peer = node.accept();
        device.setLabel("version", "3");
        assertEquals("{version=3}", labelsOf(peer.welcome().attach.bytes(5)).toString());
        device.setLabel("version", "4");
        peer.send(3, out -> out.number(2, 2)); // Attached
        expectUpdate(peer, "{version=4}");
    }

    private static MockNode.Fields expectUpdate(MockNode.Peer peer, String labels) throws IOException {
        MockNode.Fields update = peer.expect(MockNode.UPDATE);
        assertEquals(labels, labelsOf(update.bytes(2)).toString());
        return update;
    }

    private static void confirm(MockNode.Peer peer, MockNode.Fields update) throws IOException {
        long number = update.number(1);
        peer.send(14, out -> out.number(1, number)); // Updated
    }

    private static Map<String, String> labelsOf(byte[] profile) throws IOException {
        Map<String, String> labels = new TreeMap<>();
        for (ProtoReader reader = new ProtoReader(profile, 0, profile.length); reader.next();) {
            if (reader.field() == 2) {
                MockNode.Fields entry = new MockNode.Fields(reader.bytes());
                labels.put(entry.text(1), entry.text(2));
            }
        }
        return labels;
    }
}
