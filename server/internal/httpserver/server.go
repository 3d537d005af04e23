// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package httpserver serves one HTTP handler on several listeners. It adds TLS and basic
// authentication through the Prometheus exporter toolkit, and a connection limit that slow or idle
// clients cannot exhaust.
package httpserver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/mwitkow/go-conntrack"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/exporter-toolkit/web"
	"go.yaml.in/yaml/v2"
)

// headerTimeout limits the time for reading the headers of a request.
const headerTimeout = 10 * time.Second

// Server serves one handler on all of its listeners.
type Server struct {
	listeners []net.Listener
	limiter   *connLimiter
	webConfig string // path of the web configuration file, or ""
	tls       bool
	logger    *slog.Logger
	http      []*http.Server // one per listener; empty until Serve is called
	running   sync.WaitGroup
}

// Listen binds all addresses. maxConnections limits the connections that are served concurrently,
// across all listeners. webConfig is the path of an exporter-toolkit file for TLS and basic
// authentication, or "".
func Listen(addresses []string, maxConnections int, webConfig string, logger *slog.Logger, reg prometheus.Registerer) (*Server, error) {
	s := &Server{webConfig: webConfig, logger: logger, limiter: newConnLimiter(maxConnections, maxConnections+spareConnections, reg)}
	var err error
	if s.tls, err = readWebConfig(webConfig); err != nil {
		return nil, err
	}
	for _, address := range addresses {
		l, err := net.Listen("tcp", address)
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

// TLS reports whether the server uses TLS.
func (s *Server) TLS() bool { return s.tls }

// Serve serves h in the background until Stop is called. If a listener fails, the error is sent to
// failed, which must be buffered.
func (s *Server) Serve(h http.Handler, readTimeout time.Duration, failed chan<- error) {
	h = s.limiter.handler(h)
	for _, l := range s.listeners {
		// The toolkit wraps the server's handler in place, so each listener needs its own server.
		srv := &http.Server{
			Handler:           h,
			ErrorLog:          slog.NewLogLogger(s.logger.Handler(), slog.LevelError),
			ReadTimeout:       readTimeout,
			ReadHeaderTimeout: headerTimeout,
			ConnContext:       s.limiter.connContext,
			ConnState:         s.limiter.connState,
		}
		if !s.tls { // With TLS, the web configuration file controls HTTP/2.
			srv.Protocols = new(http.Protocols)
			srv.Protocols.SetHTTP1(true)
			srv.Protocols.SetUnencryptedHTTP2(true) // gRPC clients use HTTP/2 with prior knowledge.
		}
		s.http = append(s.http, srv)
		s.running.Go(func() {
			logger := slog.New(slog.DiscardHandler) // The toolkit would repeat the log line of Listen.
			if s.webConfig != "" {
				logger = s.logger
			}
			err := web.Serve(l, srv, &web.FlagConfig{WebConfigFile: &s.webConfig}, logger)
			if !errors.Is(err, http.ErrServerClosed) {
				select {
				case failed <- err:
				default: // Only the first error is kept.
				}
			}
		})
	}
}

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

// readWebConfig validates the web configuration file and its certificates, and reports whether it
// enables TLS. An empty path means that there is no file. The toolkit rereads the file for each
// connection and request, so certificates and passwords can change at runtime, but enabling or
// disabling TLS requires a restart.
func readWebConfig(path string) (tls bool, err error) {
	if path == "" {
		return false, nil
	}
	if err := web.Validate(path); err != nil {
		return false, fmt.Errorf("web configuration file %s: %w", path, err)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return false, fmt.Errorf("web configuration file: %w", err)
	}
	var c web.Config
	if err := yaml.Unmarshal(text, &c); err != nil {
		return false, fmt.Errorf("web configuration file %s: %w", path, err)
	}
	return c.TLSConfig.IsEnabled(), nil
}
