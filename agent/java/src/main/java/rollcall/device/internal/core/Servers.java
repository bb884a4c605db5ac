package rollcall.device.internal.core;

import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import rollcall.device.internal.net.Address;

/**
 * Selects the server to dial next. Servers are tried in rounds: addresses that a node recommended,
 * then the last good server, then the configured and learned addresses.
 */
final class Servers {
    private final List<String> configured;
    private final List<String> learned = new ArrayList<>();
    /** The servers that have not been tried in this round. */
    private final List<String> round = new ArrayList<>();
    private String lastGood;
    private String avoided;
    private String silent;
    private boolean isFirstRound = true;
    private boolean hasLearned;

    Servers(List<String> configured) {
        this.configured = configured;
    }

    int size() {
        return configured.size() + learned.size();
    }

    String next(double random) {
        if (round.isEmpty()) {
            startRound(random);
        }
        return round.remove(0);
    }

    /** Records an attach. The server is dialled first next time, because it may still hold the session. */
    void markGood(String server) {
        lastGood = server;
        avoided = null;
        silent = null;
        round.clear();
    }

    /** Records a heartbeat timeout. The server keeps its position, because only the path may have failed. */
    void markSilent(String server) {
        silent = server;
    }

    /**
     * Returns true if the server may be down and there are alternatives. Does so only once per
     * heartbeat timeout, because the server may be the only reachable one, over a slow network.
     */
    boolean takeSuspicion(String server) {
        if (!server.equals(silent)) {
            return false;
        }
        silent = null;
        return size() > 1;
    }

    /** Moves a server to the end of the next round. */
    void avoid(String server) {
        avoided = server;
        round.clear();
    }

    /** Puts addresses that a node recommended at the front of a new round. */
    void prefer(List<String> addresses, double random) {
        if (!addresses.isEmpty()) {
            startRound(random);
            Set<String> urls = toUrls(addresses);
            round.removeAll(urls);
            round.addAll(0, urls);
        }
    }

    /** Replaces the learned addresses with those that a node advertised. */
    void learn(List<String> addresses) {
        learned.clear();
        learned.addAll(toUrls(addresses));
        learned.removeAll(configured);
        hasLearned = true;
    }

    /** Adds stored addresses to the end of the current round, unless a node has advertised newer ones. */
    void restore(List<String> addresses) {
        if (hasLearned) {
            return;
        }
        learn(addresses);
        if (!isFirstRound) {
            round.addAll(learned);
        }
    }

    /** Takes the scheme from the configuration, so that a node cannot turn TLS off. */
    private Set<String> toUrls(List<String> addresses) {
        Set<String> urls = new LinkedHashSet<>();
        for (String address : addresses.subList(0, Math.min(addresses.size(), Limits.LEARNED_SERVERS))) {
            String url = Address.advertised(address, configured.get(0));
            if (url != null) {
                urls.add(url);
            }
        }
        return urls;
    }

    /** Later rounds start at a random offset, which spreads a failed node's devices over the others. */
    private void startRound(double random) {
        round.clear();
        round.addAll(configured);
        round.addAll(learned);
        if (!isFirstRound) {
            Collections.rotate(round, -Math.min((int) (random * round.size()), round.size() - 1));
        }
        isFirstRound = false;
        if (round.remove(lastGood)) {
            round.add(0, lastGood);
        }
        if (round.remove(avoided)) {
            round.add(avoided);
        }
    }
}
