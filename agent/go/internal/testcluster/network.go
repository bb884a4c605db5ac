//go:build linux

package testcluster

import (
	"context"
	"net"
	"testing"
	"time"
)

// Serve handles the connections to a new loopback address until the test ends, and returns the address.
func Serve(t *testing.T, handle func(*net.TCPConn)) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			context.AfterFunc(t.Context(), func() { conn.Close() })
			go handle(conn.(*net.TCPConn))
		}
	}()
	return listener.Addr().String()
}

// SlowRoundTrip is the latency that [SlowLink] adds.
const SlowRoundTrip = 400 * time.Millisecond

// SlowLink returns the address of a proxy to target, which carries kilobits per second in each
// direction of each connection.
func SlowLink(t *testing.T, target string, kilobits int) string {
	timePerByte := 8 * time.Millisecond / time.Duration(kilobits)
	return Serve(t, func(near *net.TCPConn) {
		far, err := net.Dial("tcp", target)
		if err != nil {
			near.Close()
			return
		}
		go carry(near, far, timePerByte)
		carry(far, near, timePerByte)
	})
}

func carry(to, from net.Conn, timePerByte time.Duration) {
	const delay = SlowRoundTrip / 2
	type packet struct {
		data    []byte
		arrival time.Time
	}
	packets := make(chan packet, 64)
	defer close(packets)
	go func() {
		defer to.Close()
		for p := range packets {
			time.Sleep(time.Until(p.arrival))
			to.Write(p.data)
		}
	}()
	for {
		data := make([]byte, 1400)
		n, err := from.Read(data)
		if err != nil {
			return
		}
		time.Sleep(time.Duration(n) * timePerByte)
		packets <- packet{data[:n], time.Now().Add(delay)}
	}
}
