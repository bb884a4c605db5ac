package android.security.keystore;

import java.security.spec.AlgorithmParameterSpec;

public final class KeyGenParameterSpec implements AlgorithmParameterSpec {
    private String alias;
    private AlgorithmParameterSpec algorithm;

    public String getKeystoreAlias() {
        return alias;
    }

    public AlgorithmParameterSpec getAlgorithmParameterSpec() {
        return algorithm;
    }

    public static final class Builder {
        private final KeyGenParameterSpec spec = new KeyGenParameterSpec();

        public Builder(String alias, int purposes) {
            spec.alias = alias;
        }

        public Builder setAlgorithmParameterSpec(AlgorithmParameterSpec algorithm) {
            spec.algorithm = algorithm;
            return this;
        }

        public Builder setDigests(String... digests) {
            return this;
        }

        public KeyGenParameterSpec build() {
            return spec;
        }
    }
}
