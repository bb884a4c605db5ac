package main

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"rollcall.example/rollcall.git/agent/go/rollcall"
)

const timeout = 30 * time.Second

var payload = bytes.Repeat([]byte("0123456789"), 10)

// A call sends the payload to one device, and returns its reply.
type call func(device string) []byte

// A caller has the ways to call devices. NATS has only one way to call a single device.
type caller struct {
	multiplexed, unary call
	// all calls every device, and returns the number of correct replies.
	all func() int
}

func newCaller() caller {
	if *protocol == "nats" {
		return natsCaller()
	}
	config := rollcall.Config{Nodes: []string{"https://" + *api}, Token: *token, CAFile: *caFile, Timeout: timeout}
	client := must(rollcall.New(config))
	config.DisableMultiplexing = true
	through := func(client *rollcall.Client) call {
		return func(device string) []byte {
			request := rollcall.Request{Group: "fleet", Action: "echo", DeviceID: device, Payload: payload}
			return must(client.Call(context.Background(), request)).Payload
		}
	}
	all := func() (replies int) {
		request := rollcall.BroadcastRequest{Group: "fleet", Action: "echo", Payload: payload}
		for result, err := range client.Broadcast(context.Background(), request) {
			if must(result, err).Err == nil && bytes.Equal(result.Reply.Payload, payload) {
				replies++
			}
		}
		return replies
	}
	return caller{through(client), through(must(rollcall.New(config))), all}
}

func natsCaller() caller {
	conn := must(nats.Connect("tls://"+*api, nats.Token(*token), nats.RootCAs(*caFile), nats.TLSHandshakeFirst()))
	one := func(device string) []byte { return must(conn.Request("fleet."+device, payload, timeout)).Data }
	all := func() (replies int) {
		inbox := must(conn.SubscribeSync(conn.NewInbox()))
		defer inbox.Unsubscribe()
		must(0, conn.PublishRequest("fleet", inbox.Subject, payload))
		for range *size {
			if bytes.Equal(must(inbox.NextMsg(timeout)).Data, payload) {
				replies++
			}
		}
		return replies
	}
	return caller{one, one, all}
}

// A run collects the latencies of calls to random devices.
type run struct {
	began     time.Time
	mutex     sync.Mutex
	latencies []time.Duration
	sync.WaitGroup
}

func (r *run) callOne(send call) {
	device, sent := fmt.Sprint("d", 1+rand.IntN(*size)), time.Now()
	if !bytes.Equal(send(device), payload) {
		log.Fatalf("the reply of %s differs from the payload", device)
	}
	latency := time.Since(sent)
	r.mutex.Lock()
	r.latencies = append(r.latencies, latency)
	r.mutex.Unlock()
}

func (r *run) figures() string {
	r.Wait()
	elapsed, calls := time.Since(r.began), len(r.latencies)
	slices.Sort(r.latencies)
	return fmt.Sprint(calls, elapsed.Seconds(), r.latencies[calls/2].Microseconds(), r.latencies[calls*99/100].Microseconds())
}

func paced(send call, perSecond float64, length time.Duration) string {
	r := run{began: time.Now()}
	for due := time.Duration(0); due < length; due += seconds(1 / perSecond) {
		time.Sleep(due - time.Since(r.began))
		r.Go(func() { r.callOne(send) })
	}
	return r.figures()
}

func closedLoop(send call, inFlight int, length time.Duration) string {
	r := run{began: time.Now()}
	for range inFlight {
		r.Go(func() {
			for time.Since(r.began) < length {
				r.callOne(send)
			}
		})
	}
	return r.figures()
}
