package rollcall.device.internal.wire;

import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** A device's description of itself. Immutable, provided that its collections are not modified. */
public final class Profile {
    public final List<String> groups;
    public final Map<String, String> labels;
    public final Set<String> actions;
    public final int capacity;
    private final Map<String, String> descriptions;

    public Profile(List<String> groups, Map<String, String> labels, Collection<String> actions, int capacity) {
        this(groups, labels, actions, capacity, Collections.<String, String>emptyMap());
    }

    private Profile(List<String> groups, Map<String, String> labels, Collection<String> actions, int capacity,
            Map<String, String> descriptions) {
        this.groups = groups;
        this.labels = labels;
        this.actions = new LinkedHashSet<>(actions);
        this.capacity = capacity;
        this.descriptions = new LinkedHashMap<>(descriptions);
    }

    public Profile withActions(Collection<String> replacement, Map<String, String> newDescriptions) {
        return new Profile(groups, labels, replacement, capacity, newDescriptions);
    }

    public Profile withLabels(Map<String, String> replacement) {
        return new Profile(groups, new LinkedHashMap<>(replacement), actions, capacity, descriptions);
    }

    /** Returns true if {@code other}, which may be null, has the same content. */
    public boolean isEquivalentTo(Profile other) {
        return other != null && groups.equals(other.groups) && labels.equals(other.labels)
                && actions.equals(other.actions) && capacity == other.capacity
                && descriptions.equals(other.descriptions);
    }

    void write(ProtoWriter out, int field) {
        int start = out.begin(field);
        for (String group : groups) {
            out.string(1, group);
        }
        out.map(2, labels);
        for (String action : actions) {
            out.string(3, action);
        }
        out.number(4, capacity);
        out.map(5, descriptions);
        out.end(start);
    }
}
