package rollcall.device;

import java.math.BigInteger;
import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.security.InvalidKeyException;
import java.security.KeyPair;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.Signature;
import java.security.interfaces.ECPublicKey;
import java.util.Arrays;
import rollcall.device.internal.util.Base64Codec;
import rollcall.device.internal.util.Json;

/** A P-256 key pair in the formats that nodes expect. */
final class DeviceKey {
    private static final int NUMBER_BYTES = 32;

    /** The uncompressed SEC 1 point, in base64. */
    final String publicKey;
    private final PrivateKey privateKey;

    DeviceKey(KeyPair pair) throws InvalidKeyException {
        PublicKey key = pair.getPublic();
        if (!(key instanceof ECPublicKey) || ((ECPublicKey) key).getParams().getOrder().bitLength() != 256) {
            throw new InvalidKeyException("a device key must be an ECDSA key on the curve P-256");
        }
        byte[] point = new byte[1 + 2 * NUMBER_BYTES];
        point[0] = 4;
        put(((ECPublicKey) key).getW().getAffineX(), point, 1);
        put(((ECPublicKey) key).getW().getAffineY(), point, 1 + NUMBER_BYTES);
        this.publicKey = Base64Codec.encode(point);
        this.privateKey = pair.getPrivate();
    }

    /** Returns a JWT that is signed with ES256. */
    String sign(String keyId, String claims) throws GeneralSecurityException {
        String signed = encode(Json.object("alg", "ES256", "typ", "JWT", "kid", keyId)) + "." + encode(claims);
        Signature signature = Signature.getInstance("SHA256withECDSA");
        signature.initSign(privateKey);
        signature.update(signed.getBytes(StandardCharsets.UTF_8));
        return signed + "." + Base64Codec.encodeUrl(toFixedWidth(signature.sign()));
    }

    /** Converts a DER sequence of two integers to R and S with 32 bytes each. All lengths are below 128. */
    static byte[] toFixedWidth(byte[] der) {
        byte[] signature = new byte[2 * NUMBER_BYTES];
        int position = 2;
        for (int offset = 0; offset < signature.length; offset += NUMBER_BYTES) {
            int start = position + 2;
            position = start + der[position + 1];
            put(new BigInteger(1, Arrays.copyOfRange(der, start, position)), signature, offset);
        }
        return signature;
    }

    /** Writes 32 bytes. {@code toByteArray} returns fewer for a small number, and 33 if the top bit is set. */
    private static void put(BigInteger number, byte[] target, int offset) {
        byte[] bytes = number.toByteArray();
        int length = Math.min(bytes.length, NUMBER_BYTES);
        System.arraycopy(bytes, bytes.length - length, target, offset + NUMBER_BYTES - length, length);
    }

    private static String encode(String json) {
        return Base64Codec.encodeUrl(json.getBytes(StandardCharsets.UTF_8));
    }
}
