package rollcall

import (
	"context"
	"errors"
	"hash/maphash"
	"iter"
	"maps"
	"strings"
	"time"

	"rollcall.example/rollcall.git/agent/go/rollcallv1"
)

var errUnsubscribed = errors.New("the subscription is closed")

// An EventFilter selects events. An empty Group or Topic matches any.
type EventFilter struct {
	// Namespace defaults to that of the client.
	Namespace string
	Group     string
	// Labels selects the devices that have all of these labels.
	Labels map[string]string
	// Topic is a name, or a prefix followed by "*".
	Topic string
	// Queue shares the events: each goes to one of the subscribers with the same filter and queue.
	Queue string
}

// An Event is a message from a device, or from a node about a device.
type Event struct {
	Namespace, DeviceID string
	Groups              []string
	Topic               string
	Payload             []byte
	ContentType         string
	Metadata            map[string]string
	// Time is when Node received the event.
	Time time.Time
	Node string
	// Epoch is the number of the device's session, which is higher for each new session.
	Epoch uint64
	// DisconnectReason is set for the topic "rollcall.disconnected", for example to "NODE_LOST".
	DisconnectReason string

	// Lost counts the events that were dropped since the previous one, as for a slow subscriber.
	Lost uint64
	// AfterGap is true if a connection or a node has failed, so that uncounted events may be missing.
	AfterGap bool
}

type eventFeed = feed[rollcallv1.SubscribeEventsResponse]

// A Subscription receives events, each at most once.
type Subscription struct {
	watch    watch[rollcallv1.SubscribeEventsResponse]
	cancel   context.CancelCauseFunc
	isShared bool
	current  *eventFeed
	err      *Error
	lost     uint64
	afterGap bool

	// When a node announces the end of the current feed, a successor is opened. The remaining events
	// of the current feed are recorded in overlap, and then skipped as duplicates in the successor.
	successor           *eventFeed
	overlap, duplicates map[uint64]int
	// unproven is set after such a handover, until the feeds are known to have overlapped.
	unproven bool
}

// Subscribe returns once the subscription is active, so it receives the events that you cause next.
// It lasts until ctx ends or it is closed, and moves to another node when necessary.
func (c *Client) Subscribe(ctx context.Context, filter EventFilter) (*Subscription, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	s := &Subscription{cancel: cancel, isShared: filter.Queue != ""}
	s.watch = watch[rollcallv1.SubscribeEventsResponse]{
		client: c,
		ctx:    ctx,
		method: rollcallv1.EventService_SubscribeEvents_FullMethodName,
		request: &rollcallv1.SubscribeEventsRequest{
			Namespace:   c.namespace(filter.Namespace),
			Group:       filter.Group,
			Labels:      maps.Clone(filter.Labels),
			Topic:       filter.Topic,
			Queue:       filter.Queue,
			AnnounceEnd: true,
		},
	}
	if s.current, s.err = s.watch.open(c.config.Timeout); s.err != nil {
		cancel(nil)
		return nil, s.err
	}
	return s, nil
}

// Close ends the subscription, and any loop over its events. Any goroutine may call it.
func (s *Subscription) Close() error {
	s.cancel(errUnsubscribed)
	return nil
}

// Events yields the events to one goroutine at a time. An error is the last item. After a break,
// another loop continues with the next event.
func (s *Subscription) Events() iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		for s.err == nil {
			if event := s.receive(); event != nil && !yield(s.convert(event), nil) {
				return
			}
		}
		s.cancel(nil)
		if !errors.Is(s.err, errUnsubscribed) {
			yield(Event{}, s.err)
		}
	}
}

// receive handles the next message or the end of the current feed, and returns a new event or nil.
func (s *Subscription) receive() *rollcallv1.Event {
	began := time.Now()
	message, err := s.current.next()
	if err != nil {
		s.replaceFeed(err, time.Since(began))
		return nil
	}
	s.lost += message.GetLost()
	s.afterGap = s.afterGap || message.GetGap()
	if message.GetEnding() && s.successor == nil {
		// After a failure, the feed is reopened when it ends.
		s.successor, _ = s.watch.open(handoverTimeout)
		s.overlap = map[uint64]int{}
	}
	if event := message.GetEvent(); event != nil && !s.isDuplicate(event) {
		return event
	}
	return nil
}

func (s *Subscription) replaceFeed(err *Error, waited time.Duration) {
	if s.successor == nil {
		s.afterGap, s.duplicates = true, nil
		s.current, s.err = s.watch.reopen(s.current, err)
		return
	}
	// A subscriber with a backlog may have read the announcement after the feed had ended. The feeds
	// overlapped if it had to wait for the end, or if a duplicate follows.
	s.afterGap = s.afterGap || s.unproven || !err.isDraining()
	s.unproven = waited < caughtUpAfter
	s.current.close()
	s.current, s.successor = s.successor, nil
	s.duplicates, s.overlap = s.overlap, nil
}

func (s *Subscription) isDuplicate(event *rollcallv1.Event) bool {
	if s.isShared || s.successor == nil && len(s.duplicates) == 0 {
		return false
	}
	key := fingerprint(event)
	if s.duplicates[key] > 0 {
		if s.duplicates[key]--; s.duplicates[key] == 0 {
			delete(s.duplicates, key)
		}
		s.unproven = false
		return true
	}
	if s.successor != nil {
		if s.overlap[key]++; len(s.overlap) > handoverEvents {
			s.successor.close()
			s.successor, s.overlap = nil, nil
		}
	}
	return false
}

var fingerprintSeed = maphash.MakeSeed()

// fingerprint identifies an event. No two sessions share an epoch, so that stands for the device.
func fingerprint(event *rollcallv1.Event) uint64 {
	return maphash.Comparable(fingerprintSeed, [...]uint64{
		event.GetEpoch(),
		uint64(event.GetTime().AsTime().UnixNano()),
		maphash.String(fingerprintSeed, event.GetTopic()),
		maphash.Bytes(fingerprintSeed, event.GetPayload()),
	})
}

func (s *Subscription) convert(e *rollcallv1.Event) Event {
	event := Event{
		Namespace:   e.GetNamespace(),
		DeviceID:    e.GetDeviceId(),
		Groups:      e.GetGroups(),
		Topic:       e.GetTopic(),
		Payload:     e.GetPayload(),
		ContentType: e.GetContentType(),
		Metadata:    e.GetMetadata(),
		Time:        optionalTime(e.GetTime()),
		Node:        e.GetNode(),
		Epoch:       e.GetEpoch(),
		Lost:        s.lost,
		AfterGap:    s.afterGap || s.unproven,
	}
	if reason := e.GetDisconnectReason(); reason != 0 {
		event.DisconnectReason = strings.TrimPrefix(reason.String(), "DISCONNECT_REASON_")
	}
	s.lost, s.afterGap, s.unproven = 0, false, false
	return event
}
