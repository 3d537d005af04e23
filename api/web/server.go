// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package web serves one HTTP handler on several listeners, authenticates its callers, and defines
// their roles (access*.go). It adds TLS and authentication as configured by a file of the
// Prometheus exporter toolkit, and a connection limit that slow or idle clients cannot exhaust.
package web

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/mwitkow/go-conntrack"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/transport"
)

// headerTimeout limits the time for reading the headers of a request.
const headerTimeout = 10 * time.Second

// Server serves one handler on all of its listeners.
type Server struct {
	listeners  []net.Listener
	limiter    *connLimiter
	webConfig  *webConfigFile // nil without a web configuration file
	tls, http2 bool
	logger     *slog.Logger
	http       []*http.Server // one per listener; empty until Serve is called
	running    sync.WaitGroup
}

// BindFunc opens a listener.
type BindFunc func(address string) (net.Listener, error)

// BindTCP is the BindFunc of the operating system.
func BindTCP(address string) (net.Listener, error) {
	return listenConfig().Listen(context.Background(), "tcp", address)
}

// Listen binds all addresses. maxConnections limits the connections that are served concurrently,
// across all listeners. webConfig is the path of an exporter-toolkit file for TLS and basic
// authentication, or "".
func Listen(bind BindFunc, addresses []string, maxConnections int, webConfig string, logger *slog.Logger, reg prometheus.Registerer) (*Server, error) {
	s := &Server{logger: logger, limiter: newConnLimiter(maxConnections, maxConnections+spareConnections, reg)}
	if webConfig != "" {
		var err error
		if s.webConfig, err = openWebConfig(webConfig); err != nil {
			return nil, err
		}
		c := s.webConfig.last.Load()
		s.tls, s.http2 = c.TLSConfig.IsEnabled(), c.HTTPConfig.HTTP2
	}
	if reg != nil {
		reg.MustRegister(transport.NewCertCollector("web", s.certificatePeriods))
	}
	for _, address := range addresses {
		l, err := bind(address)
		if err != nil {
			return nil, err // The caller exits, which closes the other listeners.
		}
		logger.Info("Listening for HTTP", "address", l.Addr().String(), "tls", s.tls)
		s.listeners = append(s.listeners, conntrack.NewListener(l, conntrack.TrackWithName("http")))
	}
	return s, nil
}

// Addr returns the address of the first listener.
func (s *Server) Addr() net.Addr { return s.listeners[0].Addr() }

// PublishedAddress returns the address for links to this server. That is Addr, unless the server's
// certificate names the node and no IP address, so that clients would reject a link to an address.
func (s *Server) PublishedAddress(nodeID string) string {
	address := s.Addr().String()
	if !s.tls {
		return address
	}
	files := s.webConfig.last.Load().TLSConfig
	chain := transport.CertSource{File: files.TLSCertPath, Text: files.TLSCert}.Read()
	if len(chain) == 0 || len(chain[0].IPAddresses) > 0 || chain[0].VerifyHostname(nodeID) != nil {
		return address
	}
	_, port, _ := net.SplitHostPort(address) // A listener's address always has a port.
	return net.JoinHostPort(nodeID, port)
}

// TLS reports whether the server uses TLS.
func (s *Server) TLS() bool { return s.tls }

// certificatePeriods reads the certificates that a new connection would use.
func (s *Server) certificatePeriods() transport.CertPeriods {
	if !s.tls {
		return nil
	}
	c, err := s.webConfig.read()
	if err != nil {
		return nil // Each connection fails with this error, and logs it.
	}
	files := c.TLSConfig
	server := transport.CertSource{File: files.TLSCertPath, Text: files.TLSCert}.Read()
	periods := transport.CertPeriods{}
	periods.AddChain("server", server)
	periods.AddCA("client_ca", transport.CertSource{File: files.ClientCAs, Text: files.ClientCAsText}.Read(), server)
	return periods
}

// Serve serves h in the background until Stop is called. If a listener fails, the error is sent to
// failed, which must be buffered. h must reject requests according to their Caller.
func (s *Server) Serve(h http.Handler, readTimeout time.Duration, failed chan<- error) {
	h = s.limiter.handler(h)
	if s.webConfig != nil {
		h = newAuthenticator(s.webConfig, s.logger, h)
	}
	h = withGrownStack(withDrainedBody(withUnavailable(h)))
	for _, l := range s.listeners {
		srv := &http.Server{
			Protocols:         new(http.Protocols),
			Handler:           h,
			ErrorLog:          slog.NewLogLogger(s.logger.Handler(), slog.LevelError),
			ReadTimeout:       readTimeout,
			ReadHeaderTimeout: headerTimeout,
			ConnContext:       s.limiter.connContext,
			ConnState:         s.limiter.connState,
		}
		srv.Protocols.SetHTTP1(true)
		srv.Protocols.SetHTTP2(s.tls && s.http2)
		srv.Protocols.SetUnencryptedHTTP2(!s.tls) // gRPC clients use HTTP/2 with prior knowledge.
		s.http = append(s.http, srv)
		s.running.Go(func() {
			err := s.serve(srv, l)
			if !errors.Is(err, http.ErrServerClosed) {
				select {
				case failed <- err:
				default: // Only the first error is kept.
				}
			}
		})
	}
}

func (s *Server) serve(srv *http.Server, l net.Listener) error {
	if !s.tls {
		return srv.Serve(l)
	}
	protocols := []string{"http/1.1"}
	if s.http2 {
		protocols = []string{"h2", "http/1.1"}
	}
	srv.TLSConfig = s.webConfig.tlsConfig(protocols)
	return srv.ServeTLS(l, "", "")
}

// CloseIdle closes the connections that are waiting for their next request.
func (s *Server) CloseIdle() { s.limiter.closeIdle() }

// Stop closes the listeners and waits for in-flight requests. When ctx is done, it closes the
// remaining connections.
func (s *Server) Stop(ctx context.Context) error {
	errs := make([]error, len(s.http))
	var stopping sync.WaitGroup
	for i, srv := range s.http {
		stopping.Go(func() {
			if errs[i] = srv.Shutdown(ctx); errs[i] != nil {
				errs[i] = errors.Join(errs[i], srv.Close())
			}
		})
	}
	stopping.Wait()
	s.running.Wait()
	return errors.Join(errs...)
}

// withGrownStack grows the goroutine's stack in one step, while it has few frames to adjust.
// Otherwise the runtime doubles it three times deep inside a query, which takes a tenth of the CPU
// time of a small one. The garbage collector shrinks the stacks of idle connections again.
func withGrownStack(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		growStack(0)
		next.ServeHTTP(w, r)
	})
}

// growStack has a frame that needs a stack of 32 KiB. The index keeps the compiler from removing
// the frame, and 0 avoids clearing it.
//
//go:noinline
func growStack(index int) byte {
	if index == 0 {
		return 0
	}
	var frame [20 << 10]byte
	frame[index] = 1
	return frame[index/2]
}
