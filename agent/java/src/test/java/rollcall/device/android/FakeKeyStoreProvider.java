package rollcall.device.android;

import android.security.keystore.KeyGenParameterSpec;
import java.io.InputStream;
import java.io.OutputStream;
import java.security.GeneralSecurityException;
import java.security.Key;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.KeyPairGeneratorSpi;
import java.security.KeyStoreSpi;
import java.security.Provider;
import java.security.PublicKey;
import java.security.SecureRandom;
import java.security.cert.Certificate;
import java.security.spec.AlgorithmParameterSpec;
import java.util.Date;
import java.util.Enumeration;
import java.util.HashMap;
import java.util.Map;

/** Stands in for the security provider of Android's keystore. */
final class FakeKeyStoreProvider extends Provider {
    static final Map<String, KeyPair> KEYS = new HashMap<>();

    private static final long serialVersionUID = 1L;

    FakeKeyStoreProvider() {
        super("AndroidKeyStore", 1, "");
        put("KeyStore.AndroidKeyStore", Store.class.getName());
        put("KeyPairGenerator.EC", Generator.class.getName());
    }

    /** Stores each key under the alias in its specification. */
    public static final class Generator extends KeyPairGeneratorSpi {
        private KeyGenParameterSpec spec;

        @Override
        public void initialize(int bits, SecureRandom random) {
            throw new UnsupportedOperationException();
        }

        @Override
        public void initialize(AlgorithmParameterSpec parameters, SecureRandom random) {
            spec = (KeyGenParameterSpec) parameters;
        }

        @Override
        public KeyPair generateKeyPair() {
            try {
                KeyPairGenerator generator = KeyPairGenerator.getInstance("EC", "SunEC");
                generator.initialize(spec.getAlgorithmParameterSpec());
                KEYS.put(spec.getKeystoreAlias(), generator.generateKeyPair());
                return KEYS.get(spec.getKeystoreAlias());
            } catch (GeneralSecurityException e) {
                throw new AssertionError(e);
            }
        }
    }

    /** Reads and deletes the generated keys. */
    public static final class Store extends KeyStoreSpi {
        @Override
        public void engineLoad(InputStream in, char[] password) {
        }

        @Override
        public Key engineGetKey(String alias, char[] password) {
            return KEYS.containsKey(alias) ? KEYS.get(alias).getPrivate() : null;
        }

        @Override
        public Certificate engineGetCertificate(String alias) {
            return KEYS.containsKey(alias) ? new KeyCertificate(KEYS.get(alias).getPublic()) : null;
        }

        @Override
        public void engineDeleteEntry(String alias) {
            KEYS.remove(alias);
        }

        @Override
        public Certificate[] engineGetCertificateChain(String alias) {
            throw new UnsupportedOperationException();
        }

        @Override
        public Date engineGetCreationDate(String alias) {
            throw new UnsupportedOperationException();
        }

        @Override
        public void engineSetKeyEntry(String alias, Key key, char[] password, Certificate[] chain) {
            throw new UnsupportedOperationException();
        }

        @Override
        public void engineSetKeyEntry(String alias, byte[] key, Certificate[] chain) {
            throw new UnsupportedOperationException();
        }

        @Override
        public void engineSetCertificateEntry(String alias, Certificate certificate) {
            throw new UnsupportedOperationException();
        }

        @Override
        public Enumeration<String> engineAliases() {
            throw new UnsupportedOperationException();
        }

        @Override
        public boolean engineContainsAlias(String alias) {
            throw new UnsupportedOperationException();
        }

        @Override
        public int engineSize() {
            throw new UnsupportedOperationException();
        }

        @Override
        public boolean engineIsKeyEntry(String alias) {
            throw new UnsupportedOperationException();
        }

        @Override
        public boolean engineIsCertificateEntry(String alias) {
            throw new UnsupportedOperationException();
        }

        @Override
        public String engineGetCertificateAlias(Certificate certificate) {
            throw new UnsupportedOperationException();
        }

        @Override
        public void engineStore(OutputStream out, char[] password) {
            throw new UnsupportedOperationException();
        }
    }

    private static final class KeyCertificate extends Certificate {
        private static final long serialVersionUID = 1L;

        private final PublicKey key;

        KeyCertificate(PublicKey key) {
            super("X.509");
            this.key = key;
        }

        @Override
        public PublicKey getPublicKey() {
            return key;
        }

        @Override
        public String toString() {
            return key.toString();
        }

        @Override
        public byte[] getEncoded() {
            throw new UnsupportedOperationException();
        }

        @Override
        public void verify(PublicKey signer) {
            throw new UnsupportedOperationException();
        }

        @Override
        public void verify(PublicKey signer, String provider) {
            throw new UnsupportedOperationException();
        }
    }
}
