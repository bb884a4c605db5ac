package rollcall

import (
	"cmp"
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
)

// terms has the properties of a request that all of its attempts share.
type terms struct {
	deadline   time.Time
	idempotent bool
	// upload is the number of bytes behind which the connection's probes may have to wait.
	upload int
	isBulk bool
	// mayMultiplex is set for a call that needs no stream of its own while an InvokeStream is open.
	mayMultiplex bool
}

// A sendFunc makes one attempt of a request.
type sendFunc func(conn *conn, token string) *Error

// deadlineFor returns the deadline to pass to the node. fallback applies if timeout is 0 and ctx has
// no deadline.
func deadlineFor(ctx context.Context, timeout, fallback time.Duration) time.Time {
	now := time.Now()
	if deadline, ok := ctx.Deadline(); ok {
		left := deadline.Sub(now)
		fallback = left - min(left/10, contextMargin)
		timeout = min(timeout, fallback)
	}
	return now.Add(min(cmp.Or(timeout, fallback), maxTimeout))
}

// retry sends a request through one node after another, following docs/calling/calls.md.
func (c *Client) retry(ctx context.Context, t terms, send sendFunc) *Error {
	if c.lifetime.Err() != nil {
		return closedError(NotExecuted)
	}
	var uncertain *Error
	node := c.pool.nextTurn()
	for attempts, resends := 1, 0; ; node++ {
		var err *Error
		if node, err = c.attempt(ctx, t, node, send); err == nil {
			c.budget.earn()
			return nil
		}
		if err.Outcome != NotExecuted {
			uncertain = err
		}
		if c.lifetime.Err() != nil {
			return summarize(closedError(err.Outcome), uncertain)
		}
		if (err.resend || err.isDraining()) && resends < maxResends {
			resends++
			continue
		}
		if !mayRetry(err, t.idempotent) {
			c.budget.earn()
			return summarize(err, uncertain)
		}
		delay := cmp.Or(err.RetryAfter, backoff(attempts-1, backoffMin, backoffMax))
		if !c.budget.charge() || attempts == maxAttempts || delay >= time.Until(t.deadline) {
			return summarize(err, uncertain)
		}
		attempts++
		c.sleep(ctx, delay)
	}
}

// attempt sends a request once, through the first connected node from first on, and returns that node.
func (c *Client) attempt(ctx context.Context, t terms, first int, send sendFunc) (int, *Error) {
	token, cause := c.tokens(ctx, t.deadline, tokenRereadInterval)
	switch {
	case ctx.Err() != nil:
		return first, contextError(ctx, NotExecuted)
	case cause != nil:
		return first, localError(codes.Unauthenticated, ReasonUnauthenticated, NotExecuted, cause)
	}
	node, err := c.dispatch(ctx, t, first, token, send)
	for err == errNoStream {
		t.mayMultiplex = false
		node, err = c.dispatch(ctx, t, first, token, send)
	}
	if err != nil && err.Reason == ReasonUnauthenticated && (t.idempotent || err.Outcome == NotExecuted) {
		if renewed, cause := c.tokens(ctx, t.deadline, 0); cause == nil && renewed != token {
			err.resend = true
		}
	}
	return node, err
}

// dispatch holds a connection for the duration of send.
func (c *Client) dispatch(ctx context.Context, t terms, first int, token string, send sendFunc) (int, *Error) {
	pool := c.pool
	if t.isBulk {
		pool = c.bulk
	}
	node, conn, err := pool.acquire(ctx, first, t)
	if err != nil {
		return first, err
	}
	defer conn.release()
	conn.uploads.Add(int64(t.upload))
	defer conn.uploads.Add(-int64(t.upload))
	return node, send(conn, token)
}

// sleep returns early if ctx ends or the client is closed. The next attempt reports either.
func (c *Client) sleep(ctx context.Context, delay time.Duration) {
	select {
	case <-time.After(delay):
	case <-ctx.Done():
	case <-c.pool.lifetime.Done():
	}
}

// mayRetry reports whether another attempt is both safe and useful.
func mayRetry(err *Error, idempotent bool) bool {
	switch err.Outcome {
	case NotExecuted:
		return err.Code == codes.Unavailable || err.Code == codes.ResourceExhausted && err.RetryAfter > 0
	case Unknown:
		return idempotent && (err.Code == codes.Aborted || err.Reason == "")
	}
	return false
}

// summarize returns the error of a whole request, given the last attempt that may have run, if any.
func summarize(last, uncertain *Error) *Error {
	switch {
	case uncertain == nil || last.Outcome != NotExecuted:
		return last
	case last.Reason == ReasonDeadline || last.Reason == ReasonCancelled:
		return last.with(Unknown)
	}
	return uncertain
}

// backoff doubles with each failure, and has a jitter of 20%.
func backoff(failures int, first, limit time.Duration) time.Duration {
	return time.Duration(float64(min(first<<min(failures, 16), limit)) * (0.8 + 0.4*rand.Float64()))
}

// A retryBudget keeps retries from amplifying an overload, like the throttling in gRFC A6.
type retryBudget struct{ spent atomic.Int32 }

func (b *retryBudget) earn() { b.add(-1) }

// charge records a retryable failure, and reports whether the retry is allowed.
func (b *retryBudget) charge() bool { return b.add(retryCost) < retryCapacity/2 }

func (b *retryBudget) add(amount int32) int32 {
	for {
		before := b.spent.Load()
		after := min(max(before+amount, 0), retryCapacity)
		if after == before || b.spent.CompareAndSwap(before, after) {
			return after
		}
	}
}
