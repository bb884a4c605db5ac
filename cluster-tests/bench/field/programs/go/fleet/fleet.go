package main

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// More concurrent handshakes would overflow a listener's backlog, and measure TCP's retransmissions.
	concurrentHandshakes = 256
	maxBackoff           = 200 * time.Millisecond
	connectTimeout       = 3 * time.Minute
)

// A fleet keeps its devices connected.
type fleet struct {
	servers    []string
	handshakes chan struct{}
	connected  atomic.Int64
	losses     atomic.Int64
	// delay is the time.Duration that devices wait before they reply.
	delay atomic.Int64
}

// A device is one attempt to connect and echo calls.
type device struct {
	fleet  *fleet
	id     string
	server string
	tls    *tls.Config
	// ready must be called when calls can reach the device.
	ready func()
}

func newFleet(servers []string) *fleet {
	return &fleet{servers: servers, handshakes: make(chan struct{}, concurrentHandshakes)}
}

func (f *fleet) start() {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(*caFile)))
	serve := (*device).serveRollcall
	if *useClient {
		serve = (*device).serveWithNatsClient
	} else if *protocol == "nats" {
		serve = (*device).serveNats
	}
	for number := range *size {
		// Both systems get the same key exchange. NATS would otherwise select a post-quantum one.
		config := &tls.Config{RootCAs: roots, CurvePreferences: []tls.CurveID{tls.X25519}}
		config.ClientSessionCache = tls.NewLRUClientSessionCache(1)
		go f.keepConnected(device{fleet: f, id: fmt.Sprint("d", number+1), tls: config}, number, serve)
	}
}

func (f *fleet) keepConnected(d device, server int, serve func(*device) error) {
	for {
		f.handshakes <- struct{}{}
		endHandshake, wasConnected := sync.OnceFunc(func() { <-f.handshakes }), false
		d.server = f.servers[server%len(f.servers)]
		d.ready = func() {
			wasConnected = true
			f.connected.Add(1)
			endHandshake()
		}
		err := serve(&d)
		endHandshake()
		if wasConnected {
			f.connected.Add(-1)
			if f.losses.Add(1) == 1 {
				log.Printf("%s is the first device to lose its connection: %v", d.id, err)
			}
		}
		server += 1 + rand.IntN(max(1, len(f.servers)-1))
		time.Sleep(rand.N(maxBackoff))
	}
}

// reply runs send after the fleet's delay.
func (f *fleet) reply(send func()) {
	if delay := f.delay.Load(); delay > 0 {
		time.Sleep(time.Duration(delay))
	}
	send()
}

func (f *fleet) awaitAll() {
	await("all devices to connect", func() bool { return f.connected.Load() == int64(*size) })
}

func (f *fleet) awaitLoss() {
	await("a device to lose its connection", func() bool { return f.losses.Load() > 0 })
	// Some devices might otherwise be back before the others have noticed.
	time.Sleep(maxBackoff)
}

func await(what string, hasHappened func() bool) {
	for deadline := time.Now().Add(connectTimeout); !hasHappened(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			log.Fatalf("timed out waiting for %s", what)
		}
	}
}
