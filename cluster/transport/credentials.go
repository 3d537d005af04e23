// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"bytes"
	"context"
	"crypto/tls"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// watchInterval is how often Watch checks the credential files.
const watchInterval = 10 * time.Second

// Credentials hold the certificate that a node presents to its peers and the rules by which it
// verifies theirs. Safe for concurrent use.
type Credentials struct {
	read  func() ([]byte, error)           // Reads all credential files.
	parse func([]byte) (tlsConfigs, error) // Parses the result of the latest read.

	mu     sync.Mutex // Protects the fields below.
	files  []byte     // File contents from which active was built.
	active tlsConfigs
	err    error // Why the current files are not in use.
}

// tlsConfigs holds the TLS configuration built from one version of the credential files.
type tlsConfigs struct {
	server *tls.Config
	client func(host string) *tls.Config // Returns the config for dialing host.
	// fromKey is set if the certificates are derived from a cluster key.
	fromKey bool
	// periods is empty if fromKey is set, because those certificates never expire.
	periods CertPeriods
}

// newCredentials returns an error if the initial credentials are invalid.
func newCredentials(read func() ([]byte, error), parse func([]byte) (tlsConfigs, error)) (*Credentials, error) {
	c := &Credentials{read: read, parse: parse}
	return c, c.Check()
}

// current rereads the files and returns their TLS configuration. While the files are invalid, it
// returns the last valid configuration.
func (c *Credentials) current() tlsConfigs {
	c.mu.Lock()
	defer c.mu.Unlock()
	files, err := c.read()
	if err == nil && (c.active.server == nil || !bytes.Equal(files, c.files)) {
		var next tlsConfigs
		if next, err = c.parse(files); err == nil {
			c.files, c.active = files, next
		}
	}
	c.err = err
	return c.active
}

// Check rereads the credential files and returns an error if they cannot be used.
func (c *Credentials) Check() error {
	c.current()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// Collector returns the metrics about the expiry of the certificates that are in use.
func (c *Credentials) Collector() prometheus.Collector {
	return NewCertCollector("cluster", func() CertPeriods { return c.current().periods })
}

// Watch periodically checks the credential files until ctx is done. While they are invalid, it sets
// the gauge to 1 and logs each distinct error once.
func (c *Credentials) Watch(ctx context.Context, logger *slog.Logger, invalid prometheus.Gauge) {
	lastLogged := ""
	for tick := time.Tick(watchInterval); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		message := ""
		if err := c.Check(); err != nil {
			message = err.Error()
		}
		invalid.Set(float64(min(len(message), 1)))
		if message != lastLogged && message != "" {
			logger.Error("Cluster key or TLS certificates are invalid; continuing with the last valid credentials", "err", message)
		}
		lastLogged = message
	}
}

// withTLSDefaults applies the settings that all connections share.
func withTLSDefaults(c *tls.Config) *tls.Config {
	c.MinVersion = tls.VersionTLS13
	c.SessionTicketsDisabled = true // Verify every connection against current credentials.
	return c
}
