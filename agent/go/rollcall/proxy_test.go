package rollcall

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestProxyFromTheEnvironment(t *testing.T) {
	target := strings.TrimPrefix(new(mockNode).start(t), "http://")
	_, port, _ := net.SplitHostPort(target)
	requests := make(chan string, 64)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Proxy-Authorization") != "Basic dXNlcjpwQHNz" {
			w.WriteHeader(http.StatusProxyAuthRequired)
			return
		}
		requests <- r.Method + " " + r.RequestURI
		far, err := net.Dial("tcp", target)
		if err != nil {
			return
		}
		defer far.Close()
		near, _, _ := http.NewResponseController(w).Hijack()
		defer near.Close()
		// The node's first byte shares a packet with the response.
		first := make([]byte, 1)
		far.Read(first)
		near.Write(append([]byte("HTTP/1.1 200 OK\r\n\r\n"), first...))
		go io.Copy(near, far)
		io.Copy(far, near)
	}))
	defer proxy.Close()
	address := proxy.Listener.Addr().String()

	// Only the proxy resolves far.test.
	call := func(url string) error {
		client := newClient(t, Config{Nodes: []string{url + ":" + port}})
		defer client.Close()
		client.pool.nodes[0].lookup = func(_ context.Context, host string) ([]string, error) {
			if host == "far.test" {
				return nil, errors.New("no such host")
			}
			return []string{"127.0.0.1"}, nil
		}
		_, err := client.Call(t.Context(), Request{})
		return err
	}
	setenv := func(name, value string) {
		t.Setenv(name, value)
		t.Setenv(strings.ToLower(name), value)
	}
	setenv("HTTP_PROXY", "http://user:p%40ss@"+address)
	setenv("HTTPS_PROXY", "user:wrong@"+address)
	setenv("NO_PROXY", "near.test")
	check(t, call("http://near.test"))
	check(t, call("http://127.0.0.1"))
	equal(t, len(requests), 0)
	check(t, call("http://far.test"))
	equal(t, await(t, requests), "CONNECT far.test:"+port)
	wantText(t, wantFailure(t, call("https://far.test"), "", NotExecuted), "proxy "+address+": CONNECT was refused with 407")

	setenv("HTTPS_PROXY", "socks5://"+address)
	_, err := New(Config{Nodes: []string{"https://far.test"}})
	wantText(t, err, "socks5://")
}
