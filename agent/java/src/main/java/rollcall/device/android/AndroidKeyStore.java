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
import rollcall.device.internal.util.TextFiles;

/**
 * Keeps a device key in the Android keystore, from which it cannot be exported.
 *
 * <p>Android deletes the key when the app is uninstalled or its data is cleared, and does not back
 * it up. The state of the enrolment is therefore kept in a file that is not backed up either.
 */
public final class AndroidKeyStore implements DeviceKeyStore {
    private static final String PROVIDER = "AndroidKeyStore";

    private final String alias;
    private final File stateFile;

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
    }

    @Override
    public KeyPair loadKey() throws IOException, GeneralSecurityException {
        KeyStore store = open();
        Key key = store.getKey(alias, null);
        if (key == null && !stateFile.exists()) {
            return null;
        }
        Certificate certificate = store.getCertificate(alias);
        // Some versions of Android return null when the keystore service fails. Generating a key
        // would then overwrite the enrolled one.
        if (!(key instanceof PrivateKey) || certificate == null) {
            throw new IOException("the Android keystore did not return the device key \"" + alias
                    + "\"; if the key is lost, call AndroidKeyStore.delete() and enrol again");
        }
        return new KeyPair(certificate.getPublicKey(), (PrivateKey) key);
    }

    @Override
    public KeyPair generateKey() throws GeneralSecurityException {
        KeyPairGenerator generator = KeyPairGenerator.getInstance(KeyProperties.KEY_ALGORITHM_EC, PROVIDER);
        generator.initialize(new KeyGenParameterSpec.Builder(alias, KeyProperties.PURPOSE_SIGN)
                .setAlgorithmParameterSpec(new ECGenParameterSpec("secp256r1"))
                .setDigests(KeyProperties.DIGEST_SHA256)
                .build());
        return generator.generateKeyPair();
    }

    @Override
    public String loadState() throws IOException {
        return stateFile.exists() ? TextFiles.read(stateFile) : null;
    }

    @Override
    public void saveState(String state) throws IOException {
        TextFiles.writePrivately(stateFile, state);
    }

    /** Deletes the key, so that the next device that uses this store enrols a new one. */
    public void delete() throws IOException, GeneralSecurityException {
        open().deleteEntry(alias);
        TextFiles.delete(stateFile);
    }

    private static KeyStore open() throws IOException, GeneralSecurityException {
        KeyStore store = KeyStore.getInstance(PROVIDER);
        store.load(null);
        return store;
    }
}
