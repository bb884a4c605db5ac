package rollcall.device.android;

import android.content.Context;
import android.security.keystore.KeyGenParameterSpec;
import android.security.keystore.KeyProperties;
import java.io.File;
import java.io.IOException;
import java.security.GeneralSecurityException;
import java.security.Key;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.cert.Certificate;
import java.security.spec.ECGenParameterSpec;
import rollcall.device.DeviceKeyStore;
import rollcall.device.ServerStore;
import rollcall.device.internal.util.TextFiles;

/**
 * Keeps a device key in the Android keystore, from which it cannot be exported.
 *
 * <p>Android deletes the key when the app is uninstalled or its data is cleared, and does not back
 * it up. The state of the enrolment and the learned addresses are therefore kept in files that are
 * not backed up either.
 *
 * <p>The keystore cannot rename a key. Replacement keys get the aliases {@code ALIAS#1},
 * {@code ALIAS#2} and so on, and a second file holds the number of the current one.
 */
public final class AndroidKeyStore implements DeviceKeyStore, ServerStore {
    private static final String PROVIDER = "AndroidKeyStore";

    private final String alias;
    private final File stateFile;
    private final File serversFile;
    private final File generationFile;

    /**
     * Uses the key with the given alias, which must be different for each device of an app.
     *
     * @param alias 1 to 64 letters, digits, dots, hyphens and underscores
     */
    public AndroidKeyStore(Context context, String alias) {
        if (!alias.matches("[A-Za-z0-9._-]{1,64}")) {
            throw new IllegalArgumentException("alias must be 1 to 64 letters, digits, dots, hyphens and underscores");
        }
        this.alias = alias;
        this.stateFile = new File(context.getNoBackupFilesDir(), "rollcall-" + alias + ".state");
        this.serversFile = new File(context.getNoBackupFilesDir(), "rollcall-" + alias + ".servers");
        this.generationFile = new File(context.getNoBackupFilesDir(), "rollcall-" + alias + ".generation");
    }

    @Override
    public KeyPair loadKey() throws IOException, GeneralSecurityException {
        KeyPair pair = load(generation());
        // Some versions of Android return null when the keystore service fails. Generating a key
        // would then overwrite the enrolled one.
        if (pair == null && stateFile.exists()) {
            throw unavailable();
        }
        return pair;
    }

    @Override
    public KeyPair generateKey() throws IOException, GeneralSecurityException {
        return generate(generation());
    }

    @Override
    public KeyPair prepareReplacement() throws IOException, GeneralSecurityException {
        int next = generation() + 1;
        KeyPair pair = load(next);
        return pair != null ? pair : generate(next);
    }

    @Override
    public void commitReplacement() throws IOException, GeneralSecurityException {
        int previous = generation();
        TextFiles.writePrivately(generationFile, Integer.toString(previous + 1));
        open().deleteEntry(aliasOf(previous));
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
    public void delete() throws IOException, GeneralSecurityException {
        int current = generation();
        open().deleteEntry(aliasOf(current));
        open().deleteEntry(aliasOf(current + 1));
        TextFiles.delete(stateFile);
        TextFiles.delete(serversFile);
    }

    private int generation() throws IOException {
        return generationFile.exists() ? Integer.parseInt(TextFiles.read(generationFile)) : 0;
    }

    private String aliasOf(int generation) {
        return generation == 0 ? alias : alias + "#" + generation;
    }

    private KeyPair load(int generation) throws IOException, GeneralSecurityException {
        KeyStore store = open();
        Key key = store.getKey(aliasOf(generation), null);
        if (key == null) {
            return null;
        }
        Certificate certificate = store.getCertificate(aliasOf(generation));
        if (!(key instanceof PrivateKey) || certificate == null) {
            throw unavailable();
        }
        return new KeyPair(certificate.getPublicKey(), (PrivateKey) key);
    }

    private KeyPair generate(int generation) throws GeneralSecurityException {
        KeyPairGenerator generator = KeyPairGenerator.getInstance(KeyProperties.KEY_ALGORITHM_EC, PROVIDER);
        generator.initialize(new KeyGenParameterSpec.Builder(aliasOf(generation), KeyProperties.PURPOSE_SIGN)
                .setAlgorithmParameterSpec(new ECGenParameterSpec("secp256r1"))
                .setDigests(KeyProperties.DIGEST_SHA256)
                .build());
        return generator.generateKeyPair();
    }

    private IOException unavailable() {
        return new IOException("the Android keystore did not return the device key \"" + alias
                + "\"; if the key is lost, call AndroidKeyStore.delete() and enrol again");
    }

    private static KeyStore open() throws IOException, GeneralSecurityException {
        KeyStore store = KeyStore.getInstance(PROVIDER);
        store.load(null);
        return store;
    }
}
