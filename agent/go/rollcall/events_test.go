package rollcall

import (
	"strings"
	"sync/atomic"
	"testing"

	"rollcall.example/rollcall.git/agent/go/rollcallv1"
)

func TestSubscriptionAcrossFeeds(t *testing.T) {
	// A feed sends a letter as an event with that topic, "!" as the announcement, "-" as one loss,
	// and "~" as a gap notice.
	type script struct {
		messages string
		end      *Error
	}
	for name, c := range map[string]struct {
		feeds []script
		// "~" marks a gap.
		want string
	}{
		"overlap":       {[]script{{"a!bc", errDraining}, {"cd--e", errDenied}}, "abcd--e"},
		"gap notice":    {[]script{{"a~bc", errDenied}}, "a~bc"},
		"cut handover":  {[]script{{"a!b", errUnreachable}, {"d", errDenied}}, "ab~d"},
		"expired token": {[]script{{"a", errBadToken}, {"", errBadToken}, {"bc", errDenied}}, "a~bc"},
	} {
		t.Run(name, func(t *testing.T) {
			var opened atomic.Int32
			node := &mockNode{subscribe: func(stream rollcallv1.EventService_SubscribeEventsServer) error {
				feed := append(c.feeds, script{"", errDenied})[opened.Add(1)-1]
				for _, letter := range feed.messages {
					message := &rollcallv1.SubscribeEventsResponse{Ending: letter == '!', Gap: letter == '~'}
					if letter == '-' {
						message.Lost = 1
					} else if letter != '!' && letter != '~' {
						message.Event = &rollcallv1.Event{Topic: string(letter)}
					}
					stream.Send(message)
				}
				return statusOf(feed.end)
			}}
			subscription, err := node.client(t, Config{}).Subscribe(bounded(t), EventFilter{})
			check(t, err)
			var got string
			var event Event
			for event, err = range subscription.Events() {
				if event.AfterGap {
					got += "~"
				}
				got += strings.Repeat("-", int(event.Lost)) + event.Topic
			}
			equal(t, got, c.want)
			wantFailure(t, err, ReasonPermissionDenied, NotExecuted)
		})
	}
}
