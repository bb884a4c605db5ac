package rollcall

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math"
	"net"
	"sync/atomic"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
)

// errNoStream makes a request move to another connection. It is never returned to the caller.
var errNoStream = localError(codes.Unavailable, "", NotExecuted, errors.New("the connection has no free stream")).unsent()

// A streamLimit keeps a connection below its peer's limit of concurrent HTTP/2 streams, which is 128
// for nginx. At that limit, gRPC would queue all further requests, including probes.
type streamLimit struct {
	limit, open atomic.Int64
}

// Each kind of stream leaves some streams free. Probes are not counted, and take the last one.
const (
	muxHeadroom     = 1
	requestHeadroom = 2
)

func (l *streamLimit) allowed(headroom int64) int64 { return max(l.limit.Load()-headroom, 1) }

func (l *streamLimit) isFull() bool { return l.open.Load() >= l.allowed(requestHeadroom) }

// take reports whether a stream may be opened, after which the caller must call free.
func (l *streamLimit) take(headroom int64) bool {
	if l.open.Add(1) > l.allowed(headroom) {
		l.free()
		return false
	}
	return true
}

func (l *streamLimit) free() { l.open.Add(-1) }

// limitCredentials reads the limit from the decrypted connection, because gRPC does not expose it.
type limitCredentials struct {
	credentials.TransportCredentials
	streams *streamLimit
}

func (c limitCredentials) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := c.TransportCredentials.ClientHandshake(ctx, authority, raw)
	if err != nil {
		return nil, nil, err
	}
	return &settingsReader{Conn: conn, streams: c.streams}, info, nil
}

// A settingsReader inspects the first frame of a connection, which is the peer's SETTINGS.
type settingsReader struct {
	net.Conn
	streams *streamLimit
	replay  io.Reader
}

func (r *settingsReader) Read(p []byte) (int, error) {
	if r.replay == nil {
		var consumed bytes.Buffer
		framer := http2.NewFramer(nil, io.TeeReader(r.Conn, &consumed))
		framer.SetMaxReadFrameSize(settingsBytes)
		// gRPC reports an invalid frame when it reads the same bytes.
		frame, _ := framer.ReadFrame()
		limit := uint32(math.MaxUint32)
		if settings, ok := frame.(*http2.SettingsFrame); ok {
			if value, ok := settings.Value(http2.SettingMaxConcurrentStreams); ok {
				limit = value
			}
		}
		r.streams.limit.Store(int64(limit))
		r.replay = io.MultiReader(&consumed, r.Conn)
	}
	return r.replay.Read(p)
}
