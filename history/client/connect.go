// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

// The code in connect*.go builds the HTTP client of the commands from --url and --http.config.file,
// fails over between nodes, and explains failures to connect. Its errors never contain a password.
//
// A command prefers a ready node, and tries the next one if that node is unavailable, lacks the
// route, or is silent for 10 seconds. A change is not repeated if it may have reached a node. Nodes
// of another cluster than that of the first address are skipped. If the first address does not
// respond, a command changes data only if all nodes that respond are in one cluster.
//
// With a configuration file, variables such as HTTPS_PROXY take effect only if it sets
// proxy_from_environment.

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/common/config"
	"github.com/prometheus/common/version"
)

const (
	dialTimeout  = 30 * time.Second
	maxRedirects = 10
	// defaultPort is the port of an address with neither a scheme nor a port. With a scheme, it is
	// an ordinary URL, such as that of a reverse proxy on port 443.
	defaultPort = "9090"
)

// ConnectOptions selects a server and the way to reach it.
type ConnectOptions struct {
	// URL comes from ParseURL. Without a scheme, it uses https if ConfigFile has a tls_config.
	URL *url.URL
	// Defaulted means that the user has set no address.
	Defaulted bool
	// Fallbacks are other nodes of the same cluster, for the requests that URL cannot serve.
	Fallbacks []*url.URL
	// Warn, if not nil, is called for each node that a failover skips.
	Warn func(error)
	// ConfigFile is the optional path of an HTTP client configuration in promtool's format.
	ConfigFile string
	// PreferURLLogin lets credentials in a URL replace those in ConfigFile, instead of conflicting.
	PreferURLLogin bool
	// Insecure skips verification of the server's certificate.
	Insecure bool
	// Direct ignores the proxy environment variables and does not follow redirects.
	Direct bool
}

// Server is a server and the client that calls it.
type Server struct {
	// The URL has no credentials, so it is safe to print. The client adds them to each request.
	Endpoint

	cfg           config.HTTPClientConfig
	portIsDefault bool // Whether URL has got defaultPort.
	defaulted     bool // See ConnectOptions.Defaulted.
	// In TLS 1.3, a server rejects a client certificate after the client has finished its
	// handshake, so the client may only see a closed connection. These fields identify that case.
	certificateRequested, responded atomic.Bool
	reportedID                      atomic.Value // See clusterID.
}

// Connect reads the configuration and returns the server. It does not use the network.
func Connect(o ConnectOptions) (*Server, error) {
	nodes, err := ConnectEach(o)
	if err != nil {
		return nil, err
	}
	if len(nodes) == 1 {
		return nodes[0], nil
	}
	return newFailover(nodes, o.Warn), nil
}

// ConnectEach is like Connect, but returns one server for each address, without a failover between
// them.
func ConnectEach(o ConnectOptions) ([]*Server, error) {
	cfg := config.DefaultHTTPClientConfig
	if o.ConfigFile == "" {
		cfg.ProxyFromEnvironment = !o.Direct
	} else if err := loadConfig(o.ConfigFile, &cfg); err != nil {
		return nil, err
	}
	var nodes []*Server
	for _, u := range append([]*url.URL{o.URL}, o.Fallbacks...) {
		node, err := newServer(*u, cfg, o)
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, node)
	}
	return nodes, nil
}

func newServer(u url.URL, cfg config.HTTPClientConfig, o ConnectOptions) (*Server, error) {
	u, portIsDefault := withDefaults(u, cfg)
	s := &Server{URL: &u, cfg: cfg, defaulted: o.Defaulted, portIsDefault: portIsDefault}
	if u.User != nil {
		if o.PreferURLLogin {
			s.cfg.Authorization, s.cfg.OAuth2 = nil, nil
		} else if s.hasLogin() {
			return nil, fmt.Errorf("both --url and %s contain credentials; remove them from --url", o.ConfigFile)
		}
		password, _ := u.User.Password()
		s.cfg.BasicAuth = &config.BasicAuth{Username: u.User.Username(), Password: config.Secret(password)}
		u.User = nil
	}
	if o.Insecure {
		s.cfg.TLSConfig.InsecureSkipVerify = true
	}
	if o.Direct {
		s.cfg.FollowRedirects = false
	}
	next, err := config.NewRoundTripperFromConfig(s.cfg, "deucalion",
		config.WithUserAgent("Deucalion/"+version.Version),
		config.WithDialContextFunc((&net.Dialer{Timeout: dialTimeout}).DialContext),
		config.WithNewTLSConfigFunc(s.newTLSConfig))
	if err != nil {
		return nil, fmt.Errorf("--http.config.file: %s: %w", o.ConfigFile, err)
	}
	s.Client = &http.Client{Transport: transport{s, next}, CheckRedirect: s.checkRedirect}
	return s, nil
}

// withDefaults returns u with the default scheme and port, if it has no scheme.
func withDefaults(u url.URL, cfg config.HTTPClientConfig) (_ url.URL, portIsDefault bool) {
	if u.Scheme != "" {
		return u, false
	}
	u.Scheme = "http"
	if cfg.TLSConfig != (config.TLSConfig{}) {
		u.Scheme = "https"
	}
	portIsDefault = u.Port() == ""
	if portIsDefault {
		u.Host = net.JoinHostPort(u.Hostname(), defaultPort)
	}
	return u, portIsDefault
}

func (s *Server) hasLogin() bool { return hasLogin(s.cfg) }

func hasLogin(cfg config.HTTPClientConfig) bool {
	return cfg.BasicAuth != nil || cfg.Authorization != nil || cfg.OAuth2 != nil
}

func (s *Server) hasCertificate() bool {
	return s.cfg.TLSConfig.Cert != "" || s.cfg.TLSConfig.CertFile != ""
}

// newTLSConfig returns a TLS configuration that records requests for a client certificate.
func (s *Server) newTLSConfig(ctx context.Context, cfg *config.TLSConfig, opts ...config.TLSConfigOption) (*tls.Config, error) {
	c, err := config.NewTLSConfigWithContext(ctx, cfg, opts...)
	if err != nil {
		return nil, err
	}
	load := c.GetClientCertificate
	c.GetClientCertificate = func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		s.certificateRequested.Store(true)
		if load == nil {
			return &tls.Certificate{}, nil
		}
		return load(request)
	}
	return c, nil
}

// checkRedirect confines credentials to the server in --url. The Prometheus library alone would
// send a password to other ports, to subdomains and from https to http, and client certificates and
// custom headers to any host.
func (s *Server) checkRedirect(req *http.Request, via []*http.Request) error {
	from, to := via[len(via)-1].URL, req.URL
	sameServer := strings.EqualFold(from.Hostname(), to.Hostname()) &&
		(from.Scheme == to.Scheme && port(from) == port(to) || from.Scheme == "http" && to.Scheme == "https")
	switch {
	case !s.cfg.FollowRedirects:
		return http.ErrUseLastResponse
	case len(via) >= maxRedirects:
		return fmt.Errorf("stopped after %d redirects", maxRedirects)
	case !sameServer && (s.hasLogin() || s.hasCertificate() || s.cfg.HTTPHeaders != nil):
		return fmt.Errorf("not following the redirect to %s://%s, because credentials are only sent to the server in --url; "+
			"pass that address as --url if you trust it", to.Scheme, to.Host)
	}
	return nil
}

func port(u *url.URL) string {
	switch {
	case u.Port() != "":
		return u.Port()
	case u.Scheme == "https":
		return "443"
	}
	return "80"
}

// transport records that the server has responded, and makes OAuth 2.0 token requests cancelable.
type transport struct {
	server *Server
	next   http.RoundTripper
}

func (t transport) RoundTrip(req *http.Request) (resp *http.Response, err error) {
	if t.server.cfg.OAuth2 != nil {
		resp, err = t.roundTripOAuth2(req)
	} else {
		resp, err = t.next.RoundTrip(req)
	}
	if err == nil {
		t.server.responded.Store(true)
	}
	return resp, err
}

// roundTripOAuth2 returns when the request is canceled. The Prometheus library fetches tokens
// without the request's context, so a hung token endpoint would defeat timeouts and Ctrl-C.
func (t transport) roundTripOAuth2(req *http.Request) (*http.Response, error) {
	type result struct {
		resp *http.Response
		err  error
	}
	done := make(chan result)
	go func() {
		resp, err := t.next.RoundTrip(req)
		select {
		case done <- result{resp, err}:
		case <-req.Context().Done():
			if err == nil {
				_ = resp.Body.Close() // Nobody reads the response.
			}
		}
	}()
	select {
	case <-req.Context().Done():
		return nil, req.Context().Err()
	case r := <-done:
		if r.err != nil {
			// The response of a token endpoint may repeat the request, with the client secret.
			if status, _, ok := strings.Cut(r.err.Error(), "\nResponse:"); ok {
				return nil, errors.New(status + "; check the oauth2 section of --http.config.file")
			}
		}
		return r.resp, r.err
	}
}

// idleCloser is the optional method of an http.RoundTripper that http.Client looks for.
type idleCloser interface{ CloseIdleConnections() }

var (
	_ idleCloser = (*http.Transport)(nil)
	_ idleCloser = transport{}
	_ idleCloser = (*failover)(nil)
)

// CloseIdleConnections is called by the http.Client method of the same name.
func (t transport) CloseIdleConnections() {
	if next, ok := t.next.(idleCloser); ok {
		next.CloseIdleConnections()
	}
}
