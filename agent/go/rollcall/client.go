// Package rollcall calls devices through a Rollcall cluster.
//
// Create one [Client] with [New], and share it between goroutines:
//
//   - [Client.Call] and [CallJSON] call one device, and [Client.Broadcast] calls many.
//   - [Client.Stream] reads a reply as the device produces it.
//   - [Client.Dial] connects to a TCP port of a device.
//   - [Client.SendCommand] stores a call until its device is connected.
//   - [Client.StartRollout] delivers a command to a group in waves.
//   - [Client.ListDevices] lists the devices.
//   - [Client.Subscribe] receives the devices' events.
//
// A failed request returns an [*Error], whose [Outcome] reports whether the device ran the call. The
// client fails over between nodes, and retries a call only if that is safe.
package rollcall

import (
	"cmp"
	"context"
	"fmt"
	"sync"

	"go.opentelemetry.io/otel/propagation"
)

// A Client calls devices through any of several nodes. It is safe for concurrent use.
type Client struct {
	config Config
	tokens tokenSource
	pool   *pool
	// bulk carries the large calls, so that nothing else waits behind them.
	bulk         *pool
	budget       retryBudget
	commandIndex commandIndex

	// lifetime ends when Close is called.
	lifetime context.Context
	cancel   context.CancelFunc
	// closing keeps a stream from being added to streams while Close waits for them.
	closing sync.Mutex
	streams sync.WaitGroup
}

// New checks config, reads the files that it names, and returns a client. The client connects when
// it is first used.
func New(config Config) (*Client, error) {
	if config.Timeout < 0 {
		return nil, fmt.Errorf("rollcall: Config.Timeout is negative: %v", config.Timeout)
	}
	config.Timeout = cmp.Or(config.Timeout, defaultTimeout)
	if config.Propagator == nil {
		config.Propagator = propagation.TraceContext{}
	}
	endpoints, err := config.endpoints()
	if err != nil {
		return nil, fmt.Errorf("rollcall: %w", err)
	}
	tokens, err := config.tokenSource()
	if err != nil {
		return nil, fmt.Errorf("rollcall: %w", err)
	}
	c := &Client{config: config, tokens: tokens, pool: newPool(endpoints), bulk: newPool(endpoints)}
	c.lifetime, c.cancel = context.WithCancel(context.Background())
	return c, nil
}

// Close cancels the client's calls, streams, tunnels and subscriptions, which fail with [ErrClosed].
// It first waits until closed tunnels have sent their input, and up to two seconds for devices to
// confirm the end of their streams.
func (c *Client) Close() error {
	c.closing.Lock()
	c.cancel()
	c.closing.Unlock()
	c.streams.Wait()
	c.pool.close()
	c.bulk.close()
	return nil
}

// namespace returns the namespace of a request, which defaults to that of the client.
func (c *Client) namespace(requested string) string {
	return cmp.Or(requested, c.config.Namespace)
}
