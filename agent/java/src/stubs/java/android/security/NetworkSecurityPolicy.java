package android.security;

public class NetworkSecurityPolicy {
    /** For tests, which cannot override a static method. */
    public static NetworkSecurityPolicy instance = new NetworkSecurityPolicy();

    public static NetworkSecurityPolicy getInstance() {
        return instance;
    }

    public boolean isCleartextTrafficPermitted() {
        return true;
    }
}
