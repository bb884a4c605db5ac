package rollcall.device;

import java.io.File;
import java.io.IOException;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.spec.ECGenParameterSpec;
import java.security.spec.PKCS8EncodedKeySpec;
import java.security.spec.X509EncodedKeySpec;
import rollcall.device.internal.util.Pem;
import rollcall.device.internal.util.TextFiles;

/**
 * Keeps a device key in a PEM file that only its owner can read. The state of the enrolment is
 * stored next to it, with the suffix {@code .state}, the learned addresses with {@code .servers}, and a
 * replacement key with {@code .new}.
 */
public final class FileKeyStore implements DeviceKeyStore, ServerStore {
    private final File keyFile;
    private final File replacementFile;
    private final File stateFile;
    private final File serversFile;

    /** Uses {@code keyFile}, which is created with its directories when the device enrols. */
    public FileKeyStore(File keyFile) {
        if (Arguments.notNull("keyFile", keyFile).isDirectory()) {
            throw new IllegalArgumentException("keyFile must name a file, but " + keyFile + " is a directory");
        }
        this.keyFile = keyFile;
        this.replacementFile = new File(keyFile.getPath() + ".new");
        this.stateFile = new File(keyFile.getPath() + ".state");
        this.serversFile = new File(keyFile.getPath() + ".servers");
    }

    @Override
    public KeyPair loadKey() throws IOException {
        return keyFile.exists() ? read(keyFile) : null;
    }

    @Override
    public KeyPair generateKey() throws IOException, GeneralSecurityException {
        return generate(keyFile);
    }

    @Override
    public KeyPair prepareReplacement() throws IOException, GeneralSecurityException {
        return replacementFile.exists() ? read(replacementFile) : generate(replacementFile);
    }

    @Override
    public void commitReplacement() throws IOException {
        TextFiles.rename(replacementFile, keyFile);
    }

    @Override
    public String loadState() throws IOException {
        return stateFile.exists() ? TextFiles.read(stateFile) : null;
    }

    @Override
    public void saveState(String state) throws IOException {
        TextFiles.writePrivately(stateFile, state);
    }

    @Override
    public String loadServers() throws IOException {
        return serversFile.exists() ? TextFiles.read(serversFile) : null;
    }

    @Override
    public void saveServers(String servers) throws IOException {
        TextFiles.writePrivately(serversFile, servers);
    }

    /** Deletes the key, so that the next device that uses this store enrols a new one. */
    public void delete() throws IOException {
        TextFiles.delete(keyFile);
        TextFiles.delete(replacementFile);
        TextFiles.delete(stateFile);
        TextFiles.delete(serversFile);
    }

    private static KeyPair read(File file) throws IOException {
        String pem = TextFiles.read(file);
        try {
            KeyFactory factory = KeyFactory.getInstance("EC");
            return new KeyPair(factory.generatePublic(new X509EncodedKeySpec(Pem.decode("PUBLIC KEY", pem).get(0))),
                    factory.generatePrivate(new PKCS8EncodedKeySpec(Pem.decode("PRIVATE KEY", pem).get(0))));
        } catch (IOException | GeneralSecurityException e) {
            throw new IOException(file + " does not contain a P-256 key pair: " + e.getMessage(), e);
        }
    }

    private static KeyPair generate(File file) throws IOException, GeneralSecurityException {
        KeyPairGenerator generator = KeyPairGenerator.getInstance("EC");
        generator.initialize(new ECGenParameterSpec("secp256r1"));
        KeyPair pair = generator.generateKeyPair();
        // Java has no API to derive the public key from the private one, so store both.
        TextFiles.writePrivately(file, Pem.encode("PRIVATE KEY", pair.getPrivate().getEncoded())
                + Pem.encode("PUBLIC KEY", pair.getPublic().getEncoded()));
        return pair;
    }
}
