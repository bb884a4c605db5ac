package rollcall.device;

import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertNotEquals;
import static org.junit.Assert.assertTrue;

import java.io.File;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.Arrays;
import java.util.Base64;
import org.junit.Before;
import org.junit.Test;
import rollcall.device.internal.util.Json;
import rollcall.device.internal.util.TextFiles;
import rollcall.device.internal.wire.CloseCode;

/** Tests enrolment and device keys. */
public class EnrolmentTest extends DeviceFixture {
    private static final String ENROLLED = "{\"groups\": [\"g\", {\"cluster_id\": 1}], \"cluster_id\": \"k\"}";
    private static final String USED_UP = "{\"code\":\"unauthenticated\",\"message\":\"used up\"}";
    private static final String REVOKED = "rollcall-key-revoked: true\r\n";

    private File keyFile;

    @Before
    public void useKeyFile() {
        keyFile = new File(folder.getRoot(), "state/key.pem");
        builder.keyFile(keyFile);
    }

    @Test
    public void storesKeyFirstAndRepeatsTheSameRequest() throws Exception {
        device = builder.enrolmentToken("secret").connect(node.url());
        MockNode.Peer lost = node.accept().readRequest();
        assertEquals("POST /v1/enrol HTTP/1.1", lost.requestLine);
        assertEquals("rw-------", PosixFilePermissions.toString(Files.getPosixFilePermissions(keyFile.toPath())));
        lost.respond(412, "Transfer-Encoding: chunked\r\n",
                "5\r\n{\"mes\r\n10\r\nsage\":\"a \\\"b\\\"\"}\r\n0\r\n\r\n");
        assertContains("enrolment failed: a \"b\"", awaitState(DeviceState.Kind.WAITING));
        device.close();
        // Discard any connection that the first device opened to retry.
        node.close();
        node = new MockNode();

        device = builder.connect(node.url());
        MockNode.Peer repeated = node.accept().readRequest();
        assertEquals(lost.body, repeated.body);
        repeated.respond(200, "", ENROLLED);
        String[] jwt = node.accept().welcome().token().split("\\.");
        assertEquals("device:default/d1", Json.strings(decode(jwt[0])).get("kid"));
        assertEquals(64, Base64.getUrlDecoder().decode(jwt[2]).length);
        byte[] encoded = new FileKeyStore(keyFile).loadKey().getPublic().getEncoded();
        assertArrayEquals(Arrays.copyOfRange(encoded, encoded.length - 65, encoded.length),
                Base64.getDecoder().decode(Json.strings(repeated.body).get("public_key")));
    }

    @Test
    public void enrolledKeyNeedsNoTokenAndProvesItsSession() throws Exception {
        MockNode.Peer first = enrol();
        until(() -> state().contains("resume_token"));
        device.stop();
        first.socket.close();
        device.awaitStopped();

        device = builder.enrolmentToken(() -> null).connect(node.url());
        MockNode.Peer peer = node.accept().upgrade(REVOKED);
        assertContains("\"session\":{\"epoch\":1,\"resume_token\":\"cmVzdW1l\"}", claims(peer));
        assertContains("revoked", device.awaitStopped());
    }

    @Test
    public void wrongClockIsCorrectedWithoutEnrolling() throws Exception {
        enrol().socket.close();
        node.accept().upgrade("Date: Sun, 09 Sep 2001 01:46:40 GMT\r\n").goAway(CloseCode.UNAUTHENTICATED);
        MockNode.Peer again = node.accept().readRequest();
        assertEquals("GET /v1/attach HTTP/1.1", again.requestLine);
        long expiry = Long.parseLong(claims(again).replaceAll(".*\"exp\":([0-9]+).*", "$1"));
        assertTrue("exp is " + expiry, expiry >= 1_000_000_600 && expiry < 1_000_000_700);
    }

    @Test
    public void refusedRepairKeepsTheKeyAndIsReported() throws Exception {
        enrol().socket.close();
        String old = storedKey();
        node.accept().upgrade("").goAway(CloseCode.UNAUTHENTICATED);
        awaitState(DeviceState.Kind.REFUSED);
        node.accept().readRequest().respond(401, "", USED_UP);
        node.accept().upgrade("").goAway(CloseCode.UNAUTHENTICATED);
        assertContains("enrolment refused: used up", awaitState(DeviceState.Kind.REFUSED));
        assertEquals(old, storedKey());
    }

    @Test
    public void keyOfAnotherDeviceIsRefusedUntilItIsDeleted() throws Exception {
        MockNode.Peer first = enrol();
        until(() -> state().contains("resume_token"));
        device.stop();
        first.socket.close();
        device.awaitStopped();
        String old = storedKey();

        device = builder.namespace("other").connect(node.url());
        until(() -> device.state().kind() == DeviceState.Kind.STOPPED);
        assertContains("holds the key of device \"default/d1\"", device.state());
        assertEquals(old, storedKey());

        Files.delete(keyFile.toPath());
        device = builder.connect(node.url());
        assertEquals("other", Json.strings(node.accept().readRequest().body).get("namespace"));
        assertFalse(state().contains("default/d1"));
    }

    @Test
    public void errorsOfProxyAreRetried() throws Exception {
        device = builder.enrolmentToken("secret").connect(node.url());
        node.accept().readRequest().respond(400, "", "<html>proxy</html>");
        assertContains("enrolment failed: HTTP 400", firstFailure());
        node.accept().readRequest().respond(401, "", "{\"message\":\"Unauthorized\"}");
        assertContains("enrolment failed: Unauthorized", firstFailure());
    }

    @Test
    public void supplierWithoutTokenIsReported() throws Exception {
        device = builder.enrolmentToken(() -> null).connect(node.url());
        assertContains("no enrolment token", firstFailure());
    }

    @Test
    public void rejectedKeyWithSessionIsEnrolledAgain() throws Exception {
        MockNode.Peer first = enrol();
        until(() -> state().contains("resume_token"));
        first.socket.close();
        String old = storedKey();
        node.accept().upgrade("").goAway(CloseCode.UNAUTHENTICATED);
        MockNode.Peer repair = node.accept().readRequest();
        assertEquals(old, Json.strings(repair.body).get("public_key"));
        repair.respond(200, "", ENROLLED);
        assertContains("session", claims(node.accept().welcome()));
        assertEquals(old, storedKey());
    }

    @Test
    public void revokedKeyIsNotEnrolledAgainAfterRestartAndRestore() throws Exception {
        MockNode.Peer first = enrol();
        until(() -> state().contains("resume_token"));
        first.socket.close();
        node.accept().upgrade(REVOKED);
        device.awaitStopped();

        device = builder.connect(node.url());
        node.accept().upgrade("").goAway(CloseCode.UNAUTHENTICATED);
        MockNode.Peer repair = node.accept().readRequest();
        assertEquals("POST /v1/enrol HTTP/1.1", repair.requestLine);
        assertNotEquals(storedKey(), Json.strings(repair.body).get("public_key"));
    }

    @Test
    public void rejectedKeyWithoutSessionIsReplacedWithOneNewKey() throws Exception {
        device = builder.enrolmentToken("secret").connect(node.url());
        node.accept().readRequest().respond(200, "", ENROLLED);
        String old = storedKey();
        node.accept().upgrade("").goAway(CloseCode.UNAUTHENTICATED);
        MockNode.Peer failed = node.accept().readRequest();
        String replacement = Json.strings(failed.body).get("public_key");
        assertNotEquals(old, replacement);
        failed.respond(503, "", "");
        node.accept().upgrade("").goAway(CloseCode.UNAUTHENTICATED);
        MockNode.Peer repeated = node.accept().readRequest();
        assertEquals(failed.body, repeated.body);
        assertEquals(old, storedKey());
        repeated.respond(200, "", ENROLLED);
        assertFalse(claims(node.accept().welcome()).contains("session"));
        assertEquals(replacement, storedKey());
    }

    @Test
    public void revokedKeyStopsTheDeviceAndIsReplacedAfterRestart() throws Exception {
        enrol().socket.close();
        String old = storedKey();
        node.accept().upgrade(REVOKED);
        assertContains("key was revoked", device.awaitStopped());

        device = builder.connect(node.url());
        node.accept().upgrade(REVOKED);
        node.accept().readRequest().respond(401, "", USED_UP);
        assertContains("used up", device.awaitStopped());

        device = builder.connect(node.url());
        node.accept().upgrade(REVOKED);
        node.accept().readRequest().respond(200, "", ENROLLED);
        node.accept().welcome();
        assertNotEquals(old, storedKey());
    }

    @Test
    public void responsesDetermineWhetherToRetry() throws Exception {
        device = builder.enrolmentToken("secret").connect(node.url());
        node.accept().readRequest().respond(200, "Content-Length: 0\r\n", "");
        assertContains("does not support enrolment", awaitState(DeviceState.Kind.WAITING));
        node.accept().readRequest().respond(401, "", USED_UP);
        assertContains("UNAUTHENTICATED: enrolment refused: used up", awaitState(DeviceState.Kind.REFUSED));
        node.accept().readRequest().respond(400, "", "{\"code\":\"invalid_argument\",\"message\":\"bad\\nname\"}");
        assertContains("INVALID: invalid enrolment request: bad name", device.awaitStopped());
    }

    @Test
    public void missingKeyWithoutTokenStopsTheDevice() throws Exception {
        assertContains("no enrolment token", builder.connect(node.url()).awaitStopped());
        assertFalse(keyFile.exists());
    }

    @Test
    public void damagedKeyIsReportedAndNeverReplaced() throws Exception {
        TextFiles.writePrivately(keyFile, "damaged");
        device = builder.enrolmentToken("secret").connect(node.url());
        assertContains(keyFile + " does not contain a P-256 key pair", awaitState(DeviceState.Kind.WAITING));
        assertEquals("damaged", TextFiles.read(keyFile));
    }

    @Test
    public void signatureNumbersArePaddedAndUnsigned() {
        byte[] der = new byte[2 + 3 + 35];
        System.arraycopy(new byte[] {0x30, 38, 2, 1, 5, 2, 33, 0, -1}, 0, der, 0, 9);
        byte[] expected = new byte[64];
        expected[31] = 5;
        expected[32] = -1;
        assertArrayEquals(expected, DeviceKey.toFixedWidth(der));
    }

    private MockNode.Peer enrol() throws Exception {
        device = builder.enrolmentToken("secret").connect(node.url());
        node.accept().readRequest().respond(200, "", ENROLLED);
        return node.accept().welcome().confirm();
    }

    private DeviceState firstFailure() throws InterruptedException {
        DeviceState state = states.take();
        return state.kind() == DeviceState.Kind.CONNECTING ? firstFailure() : state;
    }

    private String storedKey() throws Exception {
        return new DeviceKey(new FileKeyStore(keyFile).loadKey()).publicKey;
    }

    private String state() {
        try {
            return new FileKeyStore(keyFile).loadState();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    private static String claims(MockNode.Peer peer) {
        return decode(peer.token().split("\\.")[1]);
    }

    private static String decode(String base64) {
        return new String(Base64.getUrlDecoder().decode(base64), StandardCharsets.UTF_8);
    }
}
