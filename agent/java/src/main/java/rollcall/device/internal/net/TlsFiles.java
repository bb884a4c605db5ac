package rollcall.device.internal.net;

import java.io.ByteArrayInputStream;
import java.io.File;
import java.io.IOException;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocketFactory;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import rollcall.device.internal.util.Pem;
import rollcall.device.internal.util.TextFiles;

/** Builds an {@code SSLSocketFactory} from PEM files, and rebuilds it when they change. Thread-safe. */
public final class TlsFiles {
    /** Protects a key store that exists only in memory. Some providers reject an empty password. */
    private static final char[] PASSWORD = {'-'};

    private final File caFile;
    private final String caText;
    private final File certificateFile;
    private final File keyFile;
    private List<String> loaded;
    private SSLSocketFactory factory;

    /** Any argument may be null. Without a CA, the system's trust store is used. */
    public TlsFiles(File caFile, String caText, File certificateFile, File keyFile) {
        this.caFile = caFile;
        this.caText = caText;
        this.certificateFile = certificateFile;
        this.keyFile = keyFile;
    }

    public synchronized SSLSocketFactory factory() throws IOException, GeneralSecurityException {
        String ca = caFile != null ? TextFiles.read(caFile) : caText;
        String certificate = certificateFile != null ? TextFiles.read(certificateFile) : null;
        String key = keyFile != null ? TextFiles.read(keyFile) : null;
        List<String> current = Arrays.asList(ca, certificate, key);
        if (!current.equals(loaded)) {
            // A private context is unaffected by changes that the app makes to the default one.
            SSLContext context = SSLContext.getInstance("TLS");
            context.init(key == null ? null : keyManagers(certificate, key), ca == null ? null : trust(ca), null);
            factory = context.getSocketFactory();
            loaded = current;
        }
        return factory;
    }

    /** Parses all certificates in a PEM string. */
    public static List<Certificate> certificates(String pem) throws IOException, GeneralSecurityException {
        List<Certificate> certificates = new ArrayList<>();
        CertificateFactory parser = CertificateFactory.getInstance("X.509");
        for (byte[] der : Pem.decode("CERTIFICATE", pem)) {
            certificates.add(parser.generateCertificate(new ByteArrayInputStream(der)));
        }
        return certificates;
    }

    /** Parses a PEM certificate chain and its PKCS #8 key. */
    public static KeyManager[] keyManagers(String certificatePem, String keyPem)
            throws IOException, GeneralSecurityException {
        List<Certificate> chain = certificates(certificatePem);
        if (!keyPem.contains("BEGIN PRIVATE KEY")) {
            throw new IOException("the key must be unencrypted PKCS #8; convert it with `openssl pkey`");
        }
        PrivateKey key = KeyFactory.getInstance(chain.get(0).getPublicKey().getAlgorithm())
                .generatePrivate(new PKCS8EncodedKeySpec(Pem.decode("PRIVATE KEY", keyPem).get(0)));
        KeyStore store = emptyStore();
        store.setKeyEntry("device", key, PASSWORD, chain.toArray(new Certificate[0]));
        KeyManagerFactory managers = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        managers.init(store, PASSWORD);
        return managers.getKeyManagers();
    }

    private static TrustManager[] trust(String pem) throws IOException, GeneralSecurityException {
        KeyStore store = emptyStore();
        for (Certificate certificate : certificates(pem)) {
            store.setCertificateEntry("ca-" + store.size(), certificate);
        }
        TrustManagerFactory managers = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        managers.init(store);
        return managers.getTrustManagers();
    }

    private static KeyStore emptyStore() throws IOException, GeneralSecurityException {
        KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        return store;
    }
}
