package rollcall

import "time"

// Timeouts and retries. The retry limits equal those of the other clients.
const (
	// defaultTimeout matches the node's default.
	defaultTimeout   = 30 * time.Second
	broadcastTimeout = 10 * time.Minute
	// maxTimeout keeps deadlines from overflowing.
	maxTimeout = 365 * 24 * time.Hour
	// resultGrace is how long after a timeout the client waits for the node's error, which has the
	// stage and the outcome.
	resultGrace = time.Second
	// A context cannot be extended like that, so the node's timeout ends earlier than the context: by
	// a tenth, but at most by contextMargin, and additionally by the connection's round trip.
	contextMargin = 100 * time.Millisecond

	maxAttempts = 4
	// maxResends limits the immediate repeats that count as neither attempts nor retries.
	maxResends = 5
	backoffMin = 50 * time.Millisecond
	backoffMax = 2 * time.Second
	// A retryable failure costs retryCost, a success earns 1, and retries stop while half of
	// retryCapacity is spent.
	retryCost     = 10
	retryCapacity = 100 * retryCost

	// commandIndexLifetime is finite because a cluster that is restored from a backup has lower indexes.
	commandIndexLifetime = 30 * time.Second
	// pollTimeout is twice the time for which a node holds a long poll. Another node is tried after it.
	pollTimeout = 10 * time.Second
	// rolloutOutage is how long following a rollout survives without a response. It covers a restart of
	// all nodes.
	rolloutOutage = 5 * time.Minute

	// devicesPerPage is the most that nodes return.
	devicesPerPage = 1000

	tokenRereadInterval = time.Second
	// tokenMargin allows for clock skew when a token's expiry is compared with a call's deadline.
	tokenMargin = 10 * time.Second
)

// Connections.
const (
	// connectStall is how long connecting may make no progress, excluding the DNS lookup.
	connectStall = 3 * time.Second
	// proxyTimeout includes the proxy's own DNS lookup and connection, and equals that of the agent.
	proxyTimeout       = 10 * time.Second
	proxyResponseBytes = 64 << 10
	// dialStagger is the delay between the attempts to a name's addresses that RFC 8305 recommends.
	dialStagger = 250 * time.Millisecond
	// redialInterval applies to an unreachable node while another node is connected.
	redialInterval = time.Second
	// tick is the period of a connection's checks. One timer is cheaper than one for each call.
	tick = 250 * time.Millisecond
	// A connection that receives nothing is first probed, then gets no new requests, and is finally
	// closed, early enough to retry an idempotent call within the default timeout.
	probeAfter  = 2 * time.Second
	retireAfter = 5 * time.Second
	closeAfter  = 15 * time.Second
	// closeUnprobedAfter exceeds the longest call that nodes allow.
	closeUnprobedAfter = 25 * time.Hour
	// A probe can wait behind uploads, so closeAfter is extended by their duration at this number of
	// bytes per second, the lowest that nodes accept.
	minUploadRate = 2 << 10

	// Calls with a payload of at least bulkBytes use separate connections.
	bulkBytes = 64 << 10
	// A connection is retired once it has been receiving for congestedAfter without completing a call.
	congestedAfter = time.Second

	// windowBytes is the HTTP/2 window. A static one saves the pings with which gRPC would size it.
	windowBytes = 8 << 20
	// settingsBytes is the largest frame that HTTP/2 allows by default.
	settingsBytes = 16 << 10
	// maxPayloadBytes is the highest `max_payload` that a node can have.
	maxPayloadBytes = 256 << 20
	maxMessageBytes = maxPayloadBytes + 64<<10
)

// Multiplexing.
const (
	// muxCalls leaves room for cancelled calls below the node's limit of 10,000 per stream.
	muxCalls = 8192
	// Calls above muxCallBytes would delay the others. A message takes no more frames once it has
	// packetBytes, so it stays below the 64 KiB that every node accepts.
	muxCallBytes = 24 << 10
	packetBytes  = 32 << 10
	// copiedBytes is the most that nodes pack into one message. Replies are copied out of such a message,
	// so that its buffer can be reused.
	copiedBytes = 32 << 10
	// muxOpenInterval limits the cost of a token that keeps changing, or a stream that keeps failing.
	muxOpenInterval = time.Second
	// A stream counts as blocked by a large reply if its connection receives blockedBytes within a
	// tick, which is more than a probe's response, but no result is complete.
	blockedBytes = 512
)

// Streamed replies and tunnels.
const (
	partsInFlight = 8
	// partTimeout is long because a part that was sized for a fast network may cross a slow one.
	partTimeout = 5 * time.Minute
	// streamIdle is how long either end waits for the other. It exceeds keepInterval + keepTimeout.
	streamIdle   = time.Minute
	keepInterval = 12 * time.Second
	keepTimeout  = 40 * time.Second
	// closeTimeout limits the request that closes a stream, which otherwise expires at the device.
	closeTimeout = 2 * time.Second
	// abandonedDialWait is how long an abandoned Dial waits for a reply that is already under way.
	abandonedDialWait = 10 * time.Second
	// The backoff is short because the stream stalls meanwhile.
	partBackoffMin = 20 * time.Millisecond
	partBackoffMax = 500 * time.Millisecond
	// waitsUntilIdle is the number of consecutive empty reads after which a stream polls less.
	waitsUntilIdle = 3
	// A tunnel buffers inputChunks writes of up to chunkBytes, so that small writes can share a part.
	inputChunks = 32
	chunkBytes  = 32 << 10
)

// Subscriptions.
const (
	// A subscription that has lasted for stableFeed is reopened without backoff.
	stableFeed = 5 * time.Second
	// handoverTimeout is the notice that a node gives before it ends a subscription.
	handoverTimeout = 2 * time.Second
	// handoverEvents bounds the events that are remembered during that time, to skip duplicates.
	handoverEvents = 1 << 20
	// A subscriber that has waited for caughtUpAfter has no backlog.
	caughtUpAfter = 250 * time.Millisecond
)
