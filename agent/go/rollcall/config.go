package rollcall

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"go.opentelemetry.io/otel/propagation"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

// Config has the settings of a [Client]. Only Nodes is required.
type Config struct {
	// Nodes lists API addresses, such as "https://rollcall.example.com:7400". The client connects to
	// each entry. If a name has several IP addresses, it fails over between them.
	// HTTPS_PROXY, HTTP_PROXY and NO_PROXY apply as in [net/http.ProxyFromEnvironment].
	Nodes []string
	// Namespace applies to requests that name none. The default is "default".
	Namespace string
	// Timeout limits a request that has neither a timeout nor a context with a deadline, and each
	// reconnect of a subscription. The default is 30 seconds.
	Timeout time.Duration

	// Token is a bearer token. Set at most one of Token, TokenFile and TokenFunc.
	Token string
	// TokenFile names a file with a bearer token. A new token takes effect within a second.
	TokenFile string
	// TokenFunc returns a bearer token. It runs concurrently, for each attempt, so it should cache.
	TokenFunc func(context.Context) (string, error)

	// CAFile names a PEM file with the CA of the nodes' certificates, in place of the system's CAs.
	// Like CertFile and KeyFile, it is read for each new connection.
	CAFile string
	// CertFile and KeyFile name PEM files with a client certificate and its key.
	CertFile, KeyFile string
	// TLS has further settings for https nodes. The files above override its RootCAs and Certificates.
	TLS *tls.Config

	// Propagator adds a context's trace to the metadata of calls, which devices can read. The default
	// is W3C Trace Context, without baggage.
	Propagator propagation.TextMapPropagator
	// DisableCompression keeps devices from compressing their replies.
	DisableCompression bool
	// DisableMultiplexing sends each call as a separate gRPC request, which is slower.
	DisableMultiplexing bool
}

// An endpoint is a parsed entry of [Config.Nodes].
type endpoint struct {
	host, port  string
	credentials func() (credentials.TransportCredentials, error)
	lookup      func(ctx context.Context, host string) ([]string, error)
	// proxy is nil for a direct connection.
	proxy *url.URL
}

func (e endpoint) String() string { return net.JoinHostPort(e.host, e.port) }

func (c *Config) endpoints() ([]endpoint, error) {
	if len(c.Nodes) == 0 {
		return nil, errors.New("Config.Nodes is empty: list at least one node")
	}
	if (c.CertFile == "") != (c.KeyFile == "") {
		return nil, errors.New("Config.CertFile and Config.KeyFile must be set together")
	}
	endpoints := make([]endpoint, len(c.Nodes))
	for i, address := range c.Nodes {
		var err error
		if endpoints[i], err = c.endpoint(address); err != nil {
			// The address is omitted because it may contain a password.
			return nil, fmt.Errorf("Config.Nodes[%d] %w", i, err)
		}
	}
	_, err := c.tlsCredentials()
	return endpoints, err
}

func (c *Config) endpoint(address string) (endpoint, error) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" {
		return endpoint{}, errors.New("must have the form https://HOST:PORT or http://HOST:PORT")
	}
	if u.User != nil || strings.TrimPrefix(u.Path, "/")+u.RawQuery+u.Fragment != "" {
		return endpoint{}, errors.New("must not have a user, path, query or fragment")
	}
	e := endpoint{host: u.Hostname(), port: cmp.Or(u.Port(), "443"), credentials: c.tlsCredentials, lookup: net.DefaultResolver.LookupHost}
	if port, err := strconv.ParseUint(e.port, 10, 16); err != nil || port == 0 {
		return endpoint{}, fmt.Errorf("has the invalid port %s", e.port)
	}
	if u.Scheme == "http" {
		if c.TLS != nil || c.CAFile != "" || c.CertFile != "" {
			return endpoint{}, errors.New("uses http://, so the TLS settings would have no effect: use https://")
		}
		e.port = cmp.Or(u.Port(), "80")
		e.credentials = func() (credentials.TransportCredentials, error) { return insecure.NewCredentials(), nil }
	}
	e.proxy, err = proxyFor(u)
	return e, err
}

func (c *Config) tlsCredentials() (credentials.TransportCredentials, error) {
	config := cmp.Or(c.TLS.Clone(), &tls.Config{})
	if c.CAFile != "" {
		pem, err := os.ReadFile(c.CAFile)
		if err != nil {
			return nil, fmt.Errorf("Config.CAFile: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("Config.CAFile: %s contains no PEM certificate", c.CAFile)
		}
	}
	if c.CertFile != "" {
		certificate, err := tls.LoadX509KeyPair(c.CertFile, c.KeyFile)
		if err != nil {
			return nil, fmt.Errorf("Config.CertFile and Config.KeyFile: %w", err)
		}
		config.Certificates = []tls.Certificate{certificate}
	}
	return credentials.NewTLS(config), nil
}
