package rollcall

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
)

// A pool keeps one connection to each node, and adds one whenever all have reached their limit of
// streams. It connects in the background, so an unreachable node delays no request while another node
// is connected.
type pool struct {
	nodes    []node
	turn     atomic.Uint32
	lifetime context.Context
	close    context.CancelFunc

	mu sync.Mutex
	// changed is closed and replaced whenever a connection attempt ends.
	changed chan struct{}
}

type node struct {
	endpoint
	// conns is replaced, never modified. The oldest connection is first.
	conns atomic.Pointer[[]*conn]
	// lastIP belongs to the goroutine that is dialing.
	lastIP string

	// The pool's mutex guards these fields.
	dialing  bool
	dialedAt time.Time
	err      error
}

func newPool(endpoints []endpoint) *pool {
	p := &pool{nodes: make([]node, len(endpoints)), changed: make(chan struct{})}
	p.lifetime, p.close = context.WithCancel(context.Background())
	for i, e := range endpoints {
		p.nodes[i].endpoint = e
		p.nodes[i].conns.Store(new([]*conn))
	}
	return p
}

func (p *pool) nextTurn() int { return int(p.turn.Add(1) % uint32(len(p.nodes))) }

// acquire returns the first node from first on that has a connection with capacity, and that connection,
// which the caller must release. If there is none, it dials all nodes, and fails when all have failed.
func (p *pool) acquire(ctx context.Context, first int, t terms) (int, *conn, *Error) {
	if p.lifetime.Err() != nil {
		return 0, nil, closedError(NotExecuted)
	}
	if index, conn, _ := p.connected(first, t, redialInterval); conn != nil {
		return index, conn, nil
	}
	began := time.Now()
	if index, conn, _ := p.connected(first, t, 0); conn != nil {
		return index, conn, nil
	}
	for {
		changed, err := p.progress(began)
		index, conn, isGrowing := p.connected(first, t, redialInterval)
		if conn != nil {
			return index, conn, nil
		}
		if err != nil && !isGrowing {
			return 0, nil, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return 0, nil, contextError(ctx, NotExecuted)
		case <-time.After(time.Until(t.deadline)):
			return 0, nil, deadlineError(NotExecuted)
		}
	}
}

// connected acquires a connection without waiting, and dials the nodes that it skips. isGrowing reports
// that a reachable node is getting a further connection.
func (p *pool) connected(first int, t terms, interval time.Duration) (index int, found *conn, isGrowing bool) {
	for step := range p.nodes {
		index = (first + step) % len(p.nodes)
		n := &p.nodes[index]
		conns := n.conns.Load()
		isFull := false
		for _, conn := range *conns {
			if !conn.acquire() {
				continue
			}
			if conn.hasCapacity(t.mayMultiplex) {
				return index, conn, false
			}
			conn.release()
			isFull = true
		}
		isGrowing = p.startDial(n, conns, isFull, interval) || isGrowing
	}
	return 0, nil, isGrowing
}

// progress returns a channel to wait on, and the error to report once all nodes have been tried.
func (p *pool) progress(since time.Time) (<-chan struct{}, *Error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var causes []error
	for i := range p.nodes {
		n := &p.nodes[i]
		if n.dialing && !n.dialedAt.After(since) {
			return p.changed, nil
		}
		cause := n.err
		if cause == nil {
			cause = errors.New("the node closed the connection")
		}
		causes = append(causes, fmt.Errorf("failed to connect to %s: %w", n.endpoint, cause))
	}
	err := localError(codes.Unavailable, "", NotExecuted, errors.Join(causes...))
	err.Message = strings.ReplaceAll(err.Message, "\n", "; ")
	return p.changed, err
}

// startDial connects to n in the background, unless it has gained a connection since seen, or an attempt
// has ended within interval. A node that is full and whose last attempt succeeded grows without a delay.
func (p *pool) startDial(n *node, seen *[]*conn, isFull bool, interval time.Duration) (isGrowing bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	isGrowing = isFull && n.err == nil
	if n.dialing || n.conns.Load() != seen || !isGrowing && time.Since(n.dialedAt) < interval {
		return isGrowing
	}
	n.dialing = true
	go func() {
		added, err := n.dial(p.lifetime)
		p.mu.Lock()
		defer p.mu.Unlock()
		if err == nil {
			conns := slices.DeleteFunc(append(slices.Clone(*seen), added), func(c *conn) bool { return c.retired.Load() })
			n.conns.Store(&conns)
		}
		n.dialing, n.dialedAt, n.err = false, time.Now(), err
		close(p.changed)
		p.changed = make(chan struct{})
	}()
	return isGrowing
}

// dial tries the node's IP addresses in random order, but that of the previous connection last.
func (n *node) dial(ctx context.Context) (*conn, error) {
	if n.proxy != nil {
		// The proxy resolves the name.
		return connect(ctx, n.endpoint, n.host)
	}
	ips, err := n.lookup(ctx, n.host)
	if err != nil {
		return nil, err
	}
	rand.Shuffle(len(ips), func(i, j int) { ips[i], ips[j] = ips[j], ips[i] })
	if i := slices.Index(ips, n.lastIP); i >= 0 {
		ips = append(slices.Delete(ips, i, i+1), n.lastIP)
	}
	return n.race(ctx, ips)
}

// race returns the first connection to complete its handshake. As in RFC 8305, it starts the next
// attempt after dialStagger, or when one fails. A [net.Dialer] races only IPv4 against IPv6, and only
// until TCP has connected.
func (n *node) race(ctx context.Context, ips []string) (*conn, error) {
	type attempt struct {
		ip   string
		conn *conn
		err  error
	}
	results := make(chan attempt)
	decided := make(chan struct{})
	defer close(decided)
	var causes []error
	for started := 0; len(causes) < len(ips); {
		var stagger <-chan time.Time
		if started < len(ips) {
			go func(ip string) {
				conn, err := connect(ctx, n.endpoint, ip)
				select {
				case results <- attempt{ip, conn, err}:
				case <-decided:
					if err == nil {
						conn.close()
					}
				}
			}(ips[started])
			started++
			stagger = time.After(dialStagger)
		}
		select {
		case <-stagger:
		case result := <-results:
			if result.err == nil {
				n.lastIP = result.ip
				return result.conn, nil
			}
			causes = append(causes, result.err)
		}
	}
	return nil, errors.Join(causes...)
}
