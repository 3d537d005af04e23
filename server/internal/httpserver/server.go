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

// headerTimeout is how long the headers of a request may take to arrive.
const headerTimeout = 10 * time.Second

// server serves one handler on all listeners.
type Server struct {
	listeners   []net.Listener
	connections *connections
	webConfig   string // path of the web configuration file; "": none
	tls         bool
	logger      *slog.Logger
	http        []*http.Server // one a listener; none until start
	running     sync.WaitGroup
}

// listen opens all addresses. maxConnections is how many connections of all of them together are served at once. webConfig
// is a file for TLS and passwords, or "".
func Listen(addresses []string, maxConnections int, webConfig string, logger *slog.Logger, reg prometheus.Registerer) (*Server, error) {
	s := &Server{webConfig: webConfig, logger: logger, connections: newConnections(maxConnections, maxConnections+spareConnections, reg)}
	var err error
	if s.tls, err = readWebConfig(webConfig); err != nil {
		return nil, err
	}
	for _, address := range addresses {
		l, err := net.Listen("tcp", address)
		if err != nil {
			return nil, err // the process ends, and the other listeners with it
		}
		logger.Info("Listening for HTTP", "address", l.Addr().String(), "tls", s.tls)
		s.listeners = append(s.listeners, conntrack.NewListener(l, conntrack.TrackWithName("http")))
	}
	return s, nil
}

// address is the first one listened on.
func (s *Server) Addr() net.Addr { return s.listeners[0].Addr() }

// TLS reports whether the server uses TLS.
func (s *Server) TLS() bool { return s.tls }

// start serves until stop. If serving ends by itself, failed gets the reason; it must have room for one.
func (s *Server) Serve(h http.Handler, readTimeout time.Duration, failed chan<- error) {
	h = s.connections.handler(h)
	for _, l := range s.listeners {
		// The toolkit puts its own handler around that of the server, hence one server a listener.
		srv := &http.Server{
			Handler:           h,
			ErrorLog:          slog.NewLogLogger(s.logger.Handler(), slog.LevelError),
			ReadTimeout:       readTimeout,
			ReadHeaderTimeout: headerTimeout,
			ConnContext:       s.connections.opened,
			ConnState:         s.connections.changed,
		}
		if !s.tls { // with TLS the file says whether HTTP/2 is spoken
			srv.Protocols = new(http.Protocols)
			srv.Protocols.SetHTTP1(true)
			srv.Protocols.SetUnencryptedHTTP2(true) // gRPC clients know beforehand that they speak it
		}
		s.http = append(s.http, srv)
		s.running.Go(func() {
			quiet := slog.New(slog.DiscardHandler) // the toolkit would log again what listen has logged
			if s.webConfig != "" {
				quiet = s.logger
			}
			err := web.Serve(l, srv, &web.FlagConfig{WebConfigFile: &s.webConfig}, quiet)
			if !errors.Is(err, http.ErrServerClosed) {
				select {
				case failed <- err:
				default: // Only the first error is kept.
				}
			}
		})
	}
}

// stop takes no more connections and waits for the requests under way. When ctx ends it cuts them off.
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

// readWebConfig checks the file of --web.config.file, with the certificates that it names, and tells whether it asks
// for TLS. "" is no file. The server reads it again for each connection and request, so that certificates and passwords
// can change; TLS itself is switched on and off by a restart only.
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
