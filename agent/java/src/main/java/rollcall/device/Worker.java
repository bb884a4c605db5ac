package rollcall.device;

import java.io.Closeable;
import java.io.IOException;
import java.security.SecureRandom;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import java.util.logging.Level;
import javax.net.ssl.SSLSocketFactory;
import rollcall.device.internal.core.Core;
import rollcall.device.internal.core.Effects;
import rollcall.device.internal.core.Limits;
import rollcall.device.internal.core.Loss;
import rollcall.device.internal.core.Session;
import rollcall.device.internal.net.Address;
import rollcall.device.internal.net.Connector;
import rollcall.device.internal.session.OutputQueue;
import rollcall.device.internal.session.SendQueue;
import rollcall.device.internal.wire.CloseCode;
import rollcall.device.internal.wire.FromNode;
import rollcall.device.internal.wire.Outcome;
import rollcall.device.internal.wire.Profile;
import rollcall.device.internal.wire.ToNode;

/**
 * Drives the state machine: feeds it inputs, and performs its effects.
 *
 * <p>One lock guards the state machine, the send queues and the table of handlers. Readers, writers
 * and handlers take it briefly to pass their input, and never block on I/O while they hold it. The
 * worker's own thread runs the timers, and the inputs of the application's threads that may close a
 * socket. It is the only thread that keeps the JVM alive.
 *
 * <p>If the library's own code fails, usually because the application has exhausted the heap, the
 * state machine may be inconsistent. The worker then starts over as a new instance, which the
 * cluster treats like a restarted process.
 */
final class Worker {
    /** A timed wait does not advance while the system sleeps, so the clock is checked this often. */
    private static final long MAX_WAIT = 5 * Limits.SECOND;
    /** How long a device keeps the system awake to connect. Timers do not fire while it sleeps. */
    private static final long CONNECT_AWAKE = 30 * Limits.SECOND;
    /** A longer backoff means that the first attempts have failed, and lets the system sleep. */
    private static final long MAX_AWAKE_BACKOFF = 5 * Limits.SECOND;
    private static final long RESTART_DELAY_MILLIS = 1_000;
    /** Beyond this many queued frames, the node is not reading and the connection is dropped. */
    private static final int MAX_QUEUED_FRAMES = 131_072;

    final ReentrantLock lock = new ReentrantLock();
    final Threads threads;
    final Credentials credentials;
    final Callable<SSLSocketFactory> tls;

    private final Condition timerChanged = lock.newCondition();
    private final Condition stateChanged = lock.newCondition();
    private final CountDownLatch terminated = new CountDownLatch(1);
    private final Platform platform;
    private final Clock clock;
    private final long heartbeat;
    private final long grace;
    /** False if all servers are on this host, as with {@code adb reverse}, which needs no network. */
    private final boolean needsNetwork;
    private final List<String> servers;
    private final String namespace;
    private final String deviceId;
    private final Profile profile;
    private final Map<String, String> labels;
    /** Null unless the device's key store is also a {@link ServerStore}. */
    private final StoredServers storedServers;
    private final ThreadPool storeThread;
    private final Handlers handlers;
    private final Notifier notifier;
    private final Events events = new Events();
    private final Map<Integer, Link> links = new HashMap<>();
    private final Random random = new Random(new SecureRandom().nextLong());

    private volatile DeviceState state = new DeviceState(DeviceState.Kind.CONNECTING, null, null, "starting");
    /** An error in the library's own code. Inputs are ignored until the worker has started over. */
    private volatile Throwable failure;
    private Core core;
    private Session session;
    private boolean isStopRequested;
    /** A network change that the worker's thread has not processed, or null. */
    private Boolean pendingNetwork;
    /** When the worker's thread wakes next. */
    private long timerAt;
    private boolean holdsWakeLock;
    /** The time until which attempts to connect hold the wake lock. */
    private long connectAwakeUntil = CONNECT_AWAKE;
    private volatile boolean isDone;

    Worker(Device.Builder settings, List<String> servers) {
        this.servers = servers;
        namespace = settings.namespace;
        deviceId = settings.deviceId;
        profile = settings.profile();
        labels = new LinkedHashMap<>(profile.labels);
        platform = settings.platform;
        clock = new Clock(platform);
        tls = settings.tls();
        heartbeat = settings.heartbeat;
        grace = settings.grace;
        threads = new Threads(deviceId, new Thread.UncaughtExceptionHandler() {
            @Override
            public void uncaughtException(Thread thread, Throwable error) {
                failure = error;
            }
        });
        credentials = new Credentials(settings, threads, clock);
        handlers = new Handlers(this, settings, threads, clock);
        notifier = new Notifier(deviceId, settings.listener, threads);
        storeThread = new ThreadPool(threads, "servers", 1);
        storedServers = settings.keyStore instanceof ServerStore
                ? new StoredServers((ServerStore) settings.keyStore, servers, storeThread) : null;
        boolean hasRemoteServer = false;
        for (String server : servers) {
            hasRemoteServer |= !Address.parse(server).isLoopback();
        }
        needsNetwork = hasRemoteServer;
        // Spread the devices that share a list of servers over its nodes.
        Collections.shuffle(servers, random);
        core = newInstance();
    }

    // Called by the application.

    void start() {
        restoreServers();
        Thread thread = threads.create("timer", new Runnable() {
            @Override
            public void run() {
                runUntilDone();
            }
        });
        thread.setDaemon(false);
        thread.start();
    }

    DeviceState state() {
        return state;
    }

    void stop() {
        lock.lock();
        try {
            isStopRequested = true;
            timerChanged.signal();
        } finally {
            lock.unlock();
        }
    }

    void addAction(String name, String description, Handler handler) {
        lock.lock();
        try {
            Arguments.addAction(handlers.actions, handlers.descriptions, name, description, handler);
            core.setActions(handlers.actions.keySet(), handlers.descriptions);
            timerChanged.signal();
        } finally {
            lock.unlock();
        }
    }

    void setLabel(String key, String value) {
        lock.lock();
        try {
            Arguments.putLabel(labels, key, value);
            core.setLabels(labels);
            timerChanged.signal();
        } finally {
            lock.unlock();
        }
    }

    void removeLabel(String key) {
        lock.lock();
        try {
            labels.remove(key);
            core.setLabels(labels);
            timerChanged.signal();
        } finally {
            lock.unlock();
        }
    }

    boolean emit(ToNode.Event event) {
        lock.lock();
        try {
            boolean isAccepted = (isMoving() || links.containsKey(core.eventConnection())) && events.accept(event);
            sendEvents();
            return isAccepted;
        } finally {
            lock.unlock();
        }
    }

    boolean awaitAttached(long nanos) throws InterruptedException {
        lock.lockInterruptibly();
        try {
            long left = nanos;
            while (state.kind() != DeviceState.Kind.ATTACHED && state.kind() != DeviceState.Kind.STOPPED && left > 0) {
                left = stateChanged.awaitNanos(left);
            }
            return state.kind() == DeviceState.Kind.ATTACHED;
        } finally {
            lock.unlock();
        }
    }

    /** Returns the proof of the newest session, and adds the servers for a call to {@code candidates}. */
    String sessionForCall(Set<String> candidates) {
        lock.lock();
        try {
            Link holder = links.get(core.eventConnection());
            if (holder != null) {
                candidates.add(holder.server);
            }
            candidates.addAll(servers);
            return session.proof();
        } finally {
            lock.unlock();
        }
    }

    void awaitTermination() throws InterruptedException {
        terminated.await();
    }

    // Called by links and handlers.

    /** Fails if the platform forbids connecting to {@code address} without TLS. */
    void checkCleartext(Address address) throws IOException {
        boolean isRestricted = !address.usesTls && platform instanceof CleartextPolicy;
        if (isRestricted && !((CleartextPolicy) platform).permitsCleartext(address.host)) {
            throw new IOException("the app's network security policy forbids cleartext traffic to " + address.host
                    + "; use a wss:// address, or permit this host in the network security configuration");
        }
    }

    void dialling(final Link link, final Connector.Step step) {
        new Input(link) {
            @Override
            void apply() {
                link.dialStep = step;
                link.dialDeadline = clock.now() + step.timeoutSeconds * Limits.SECOND;
            }
        }.process();
    }

    void connected(final Link link) {
        new Input(link) {
            @Override
            void apply() {
                link.dialDeadline = Limits.NEVER;
                core.connected(link.id);
            }
        }.process();
    }

    void lost(final Link link, final Loss loss) {
        new Input(link) {
            @Override
            void apply() {
                dropLink(link, loss);
            }
        }.process();
    }

    void received(final Link link, final List<FromNode> frames) {
        new Input(link) {
            @Override
            void apply() {
                for (FromNode frame : frames) {
                    if (link.pace(frame)) {
                        core.progressed(link.id);
                        continue;
                    }
                    if (frame instanceof FromNode.Ack) {
                        events.acknowledged(link);
                    } else if (frame instanceof FromNode.Welcome && storedServers != null) {
                        storedServers.save(((FromNode.Welcome) frame).deviceAddrs);
                    }
                    core.received(link.id, frame);
                    if (frame instanceof FromNode.Attached && core.eventConnection() == link.id) {
                        events.attached(link, ((FromNode.Attached) frame).nextEvent);
                    } else if (frame instanceof FromNode.Ping && !link.events.isEmpty()) {
                        core.requestAck(link.id);
                    }
                    if (!(frame instanceof FromNode.Call)) {
                        sendEvents();
                        core.settle();
                    }
                }
                if (link.queue.size() > MAX_QUEUED_FRAMES) {
                    dropLink(link, new Loss("dropped the connection because " + link.server + " is not reading"));
                }
            }
        }.process();
    }

    void receiving(final Link link) {
        new Input(link) {
            @Override
            void apply() {
                core.receiving(link.id);
            }
        }.process();
    }

    void produced(final long id, final Call call, final String contentType) {
        new Input(null) {
            @Override
            void apply() {
                if (handlers.markStreaming(id, call)) {
                    core.produced(id, contentType);
                }
            }
        }.process();
    }

    void finished(final long id, final Call call, final Outcome outcome) {
        new Input(null) {
            @Override
            void apply() {
                if (handlers.finish(id, call)) {
                    core.finished(id, call.isCancelled() ? null : outcome);
                }
            }
        }.process();
    }

    /** The link's writer is about to write {@code batch}. */
    void taken(final Link link, final List<SendQueue.Outgoing> batch) {
        new Input(link) {
            @Override
            void apply() {
                for (SendQueue.Outgoing outgoing : batch) {
                    if (outgoing.call != SendQueue.NO_CALL) {
                        link.isWritingResults = true;
                        core.written(outgoing.call);
                    }
                }
            }
        }.process();
    }

    /** The link's writer, which holds the lock, has written its batch. */
    void flushed(Link link) {
        link.isWritingResults = false;
        updateWakeLock();
    }

    private void runUntilDone() {
        Closeable networkWatch = needsNetwork ? watchNetwork() : null;
        while (!isDone) {
            try {
                runTimersOrRestart();
            } catch (InterruptedException e) {
                // A container that shuts down interrupts the threads of its applications.
                stop();
            } catch (Throwable e) {
                failure = e;
            }
        }
        try {
            notifier.shutDown();
            handlers.awaitCleanup();
        } catch (InterruptedException e) {
            Log.log(Level.FINE, "interrupted while waiting for the state listener or handlers", e);
        }
        try {
            if (networkWatch != null) {
                networkWatch.close();
            }
        } catch (Throwable e) {
            Log.warn("cannot stop watching the network", e);
        }
        terminated.countDown();
    }

    private void runTimersOrRestart() throws InterruptedException {
        Throwable cause = failure;
        if (cause != null) {
            Thread.sleep(RESTART_DELAY_MILLIS);
        }
        lock.lock();
        try {
            if (cause != null && !isDone) {
                restart(cause);
            }
            tick();
            if (!isDone && failure == null) {
                timerAt = Math.min(nextTimer(), clock.now() + MAX_WAIT);
                timerChanged.awaitNanos(timerAt - clock.now());
            }
        } finally {
            lock.unlock();
        }
    }

    private void restart(Throwable cause) {
        abandonAll();
        core = newInstance();
        restoreServers();
        failure = null;
        Log.log(Level.SEVERE, deviceId + ": restarting after an internal error", cause);
        report(DeviceState.Kind.WAITING, null, null, "not connected: restarting after " + Log.describe(cause));
    }

    private Core newInstance() {
        long instance = new SecureRandom().nextLong() | 1;
        session = new Session(namespace, deviceId, instance,
                profile.withActions(handlers.actions.keySet(), handlers.descriptions).withLabels(labels));
        return new Core(new Performer(), session, servers);
    }

    private void restoreServers() {
        if (storedServers == null) {
            return;
        }
        storedServers.load(new StoredServers.Listener() {
            @Override
            public void onLoaded(List<String> addresses) {
                // Spread the devices of a failed node over the remaining ones.
                Collections.shuffle(addresses, random);
                lock.lock();
                try {
                    core.restoreServers(addresses);
                } finally {
                    lock.unlock();
                }
            }
        });
    }

    private Closeable watchNetwork() {
        try {
            return platform.watchNetwork(new Platform.NetworkListener() {
                @Override
                public void onNetworkChanged(boolean isAvailable) {
                    lock.lock();
                    try {
                        pendingNetwork = isAvailable;
                        timerChanged.signal();
                    } finally {
                        lock.unlock();
                    }
                }
            });
        } catch (Throwable e) {
            Log.warn("cannot watch the network, so only heartbeats will detect a change", e);
            return null;
        }
    }

    private void tick() {
        new Input(null) {
            @Override
            void apply() {
                long now = clock.now();
                if (isStopRequested) {
                    core.stop(grace);
                }
                if (pendingNetwork != null) {
                    core.networkChanged(pendingNetwork);
                    connectAwakeUntil = pendingNetwork ? now + CONNECT_AWAKE : 0;
                    pendingNetwork = null;
                }
                for (Link link : new ArrayList<>(links.values())) {
                    if (link.dialDeadline <= now) {
                        String step = link.dialStep.description;
                        dropLink(link, new Loss("timed out connecting to " + link.server + " during " + step));
                    }
                }
                handlers.abortOverdue(now);
                core.tick();
            }
        }.process();
    }

    private long nextTimer() {
        long earliest = Math.min(core.wakeAt(), handlers.wakeAt());
        for (Link link : links.values()) {
            earliest = Math.min(earliest, link.dialDeadline);
        }
        return earliest;
    }

    /** Returns true if the old node has confirmed a move, but the new one has not yet. */
    private boolean isMoving() {
        return state.kind() == DeviceState.Kind.ATTACHED && !core.isAttached() && !isStopRequested;
    }

    private void sendEvents() {
        Link link = links.get(core.eventConnection());
        events.send(link);
        if (events.needsAck(link)) {
            core.requestAck(link.id);
        }
    }

    private void dropLink(Link link, Loss loss) {
        links.remove(link.id);
        events.lost(link);
        link.close();
        core.lost(link.id, loss);
    }

    private void updateWakeLock() {
        // An aborted handler may be stuck in I/O indefinitely, and nobody waits for its result.
        boolean isBusy = !isDone && core.callCount() > handlers.abortedCount();
        isBusy |= !isDone && state.kind() != DeviceState.Kind.ATTACHED && clock.now() < connectAwakeUntil;
        for (Link link : links.values()) {
            isBusy |= link.isWritingResults;
        }
        setWakeLock(isBusy);
    }

    private void setWakeLock(boolean isNeeded) {
        if (isNeeded == holdsWakeLock) {
            return;
        }
        holdsWakeLock = isNeeded;
        try {
            if (isNeeded) {
                platform.acquireWakeLock();
            } else {
                platform.releaseWakeLock();
            }
        } catch (RuntimeException e) {
            Log.warn("cannot change the wake lock", e);
        }
    }

    private void report(DeviceState.Kind kind, CloseCode code, String node, String description) {
        if (state.kind() == DeviceState.Kind.ATTACHED && kind != DeviceState.Kind.ATTACHED) {
            connectAwakeUntil = clock.now() + CONNECT_AWAKE;
        }
        state = new DeviceState(kind, code, node, Arguments.printable(description));
        stateChanged.signalAll();
        notifier.publish(state);
    }

    private void allowSleepIfLong(long retryIn) {
        if (retryIn > MAX_AWAKE_BACKOFF) {
            connectAwakeUntil = 0;
        }
    }

    private void abandonAll() {
        for (Link link : links.values()) {
            link.close();
        }
        links.clear();
        handlers.abandonAll();
        setWakeLock(false);
    }

    private static String retrying(long nanos) {
        return String.format(Locale.ROOT, "; retrying in %.1f s", (double) nanos / Limits.SECOND);
    }

    /** One step of the state machine. */
    private abstract class Input {
        /** The link that the input concerns, or null. The inputs of a closed link are ignored. */
        private final Link source;

        Input(Link source) {
            this.source = source;
        }

        abstract void apply();

        final void process() {
            lock.lock();
            try {
                if (!isDone && failure == null && (source == null || links.get(source.id) == source)) {
                    core.begin(clock.now(), random.nextDouble());
                    apply();
                    settle();
                }
            } catch (Throwable e) {
                failure = e;
                timerChanged.signal();
            } finally {
                lock.unlock();
            }
        }

        private void settle() {
            do {
                core.settle();
            } while (handlers.finishUnstarted(core));
            sendEvents();
            updateWakeLock();
            if (nextTimer() < timerAt) {
                timerChanged.signal();
            }
        }
    }

    /** Performs the effects of the state machine, with the lock held. */
    private final class Performer implements Effects {
        @Override
        public void dial(int connection, String server) {
            Connector connector = new Connector(Address.parse(server), tls, connection - 1);
            Link link = new Link(Worker.this, connection, server, connector);
            links.put(connection, link);
            link.start(heartbeat);
        }

        @Override
        public void setChunkBytes(int connection, int bytes) {
            queueOf(connection).setChunkBytes(bytes);
        }

        @Override
        public void addCredit(int connection, long tag, int bytes) {
            queueOf(connection).addCredit(Core.SLOT, tag, bytes);
        }

        @Override
        public void setWindow(int connection, int bytes) {
            queueOf(connection).setWindow(bytes);
        }

        @Override
        public void cancelResult(int connection, long tag) {
            queueOf(connection).cancel(Core.SLOT, tag);
        }

        @Override
        public void discard(int connection) {
            queueOf(connection).discard(Core.SLOT);
        }

        @Override
        public void send(int connection, int slot, ToNode frame) {
            if (frame instanceof ToNode.Pong || frame instanceof ToNode.Ack) {
                queueOf(connection).pushFirst(slot, frame);
            } else if (frame instanceof ToNode.AckRequest) {
                Link link = links.get(connection);
                link.requestedEvents = link.events.size();
                queueOf(connection).requestAck();
            } else {
                queueOf(connection).push(slot, frame);
            }
        }

        @Override
        public void sendResult(int connection, long call, ToNode.Result result) {
            queueOf(connection).pushResult(Core.SLOT, call, result);
        }

        @Override
        public void renew(int connection) {
            links.get(connection).renew();
        }

        @Override
        public void end(int connection) {
            links.get(connection).end();
        }

        @Override
        public void drop(int connection) {
            Link link = links.remove(connection);
            events.lost(link);
            link.close();
        }

        @Override
        public void start(long call, FromNode.Call request, long deadline, OutputQueue output) {
            setWakeLock(true);
            handlers.start(call, request, deadline, output, core.maxPayload());
        }

        @Override
        public void abort(long call) {
            handlers.abort(call);
        }

        @Override
        public void reportConnecting(String server) {
            report(DeviceState.Kind.CONNECTING, null, null, "connecting to " + server);
        }

        @Override
        public void reportAttached(String node, FromNode.Attached attached) {
            credentials.attached(attached);
            report(DeviceState.Kind.ATTACHED, null, node, "attached to node " + node + ", epoch " + attached.epoch);
        }

        @Override
        public void reportWaiting(String reason, long retryIn) {
            report(DeviceState.Kind.WAITING, null, null, "not connected: " + reason + retrying(retryIn));
            allowSleepIfLong(retryIn);
        }

        @Override
        public void reportRefused(CloseCode code, String message, long retryIn) {
            String reason = code == CloseCode.UNAUTHENTICATED ? credentials.rejected(message) : message;
            report(DeviceState.Kind.REFUSED, code, null, "refused: " + code + ": " + reason + retrying(retryIn));
            allowSleepIfLong(retryIn);
        }

        @Override
        public void reportStopped(CloseCode code, String message) {
            String description = code == null ? "stopped" : "stopped: " + code + ": " + message;
            report(DeviceState.Kind.STOPPED, code, null, description);
        }

        @Override
        public void done() {
            handlers.shutDown();
            abandonAll();
            credentials.shutDown();
            storeThread.shutDown();
            isDone = true;
            timerChanged.signal();
        }

        /** Returns a queue for modification. Its writer wakes when the lock is released. */
        private SendQueue queueOf(int connection) {
            Link link = links.get(connection);
            link.wake();
            return link.queue;
        }
    }
}
