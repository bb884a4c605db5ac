package rollcall

import (
	"bufio"
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"

	"golang.org/x/net/http/httpproxy"
)

// proxyFor returns the proxy that the environment sets for a node, or nil. It has the rules of
// [http.ProxyFromEnvironment], which reads the environment only once per process.
func proxyFor(node *url.URL) (*url.URL, error) {
	proxy, err := httpproxy.FromEnvironment().ProxyFunc()(node)
	if err != nil {
		return nil, fmt.Errorf("has an unusable proxy: %w", err)
	}
	if proxy != nil && proxy.Scheme != "http" {
		return nil, fmt.Errorf("has a %s:// proxy in the environment: use an http:// proxy, or add the node to NO_PROXY", proxy.Scheme)
	}
	return proxy, nil
}

// dialTCP connects to host, through the proxy if e has one. gRPC's own support for proxies is not
// available with a custom dialer.
func (e endpoint) dialTCP(ctx context.Context, host string) (net.Conn, error) {
	target := net.JoinHostPort(host, e.port)
	dialer := net.Dialer{Timeout: connectStall}
	if e.proxy == nil {
		return dialer.DialContext(ctx, "tcp", target)
	}
	ctx, cancel := context.WithTimeout(ctx, proxyTimeout)
	defer cancel()
	tcp, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(e.proxy.Hostname(), cmp.Or(e.proxy.Port(), "80")))
	if err == nil {
		stop := context.AfterFunc(ctx, func() { tcp.Close() })
		err = requestTunnel(tcp, target, e.proxy.User)
		if !stop() {
			err = fmt.Errorf("no response to CONNECT within %v", proxyTimeout)
		}
		if err == nil {
			return tcp, nil
		}
		tcp.Close()
	}
	return nil, fmt.Errorf("proxy %s: %w", e.proxy.Host, err)
}

func requestTunnel(proxy net.Conn, target string, user *url.Userinfo) error {
	request := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: target}, Host: target, Header: http.Header{}}
	if user != nil {
		password, _ := user.Password()
		request.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+password)))
	}
	if err := request.Write(proxy); err != nil {
		return err
	}
	response, err := http.ReadResponse(bufio.NewReader(io.LimitReader(byteReader{proxy}, proxyResponseBytes)), request)
	if err != nil {
		return err
	}
	if response.StatusCode/100 != 2 {
		return fmt.Errorf("CONNECT was refused with %s", response.Status)
	}
	return nil
}

// A byteReader reads one byte at a time, so that a buffer does not take the node's first frame along
// with the proxy's response.
type byteReader struct{ io.Reader }

func (r byteReader) Read(p []byte) (int, error) { return r.Reader.Read(p[:min(len(p), 1)]) }
