// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"crypto/md5"
	"fmt"
	"net/http"

	promconfig "github.com/prometheus/common/config"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/storage/remote"
	"go.yaml.in/yaml/v2"

	"github.com/deucaliondb/deucalion/internal/redact"
)

// sectionHash returns the hash of a section, from which Prometheus derives the name of an unnamed
// endpoint. known holds the hashes of the preceding sections. sectionHash adds the new hash to it,
// and fails if the section is a duplicate.
func sectionHash(kind string, section any, url *promconfig.URL, known map[string]bool) (string, error) {
	b, err := yaml.Marshal(section)
	if err != nil {
		return "", err
	}
	hash := fmt.Sprintf("%x", md5.Sum(b))
	if known[hash] {
		return "", fmt.Errorf("duplicate remote %s configs are not allowed, found duplicate for URL: %s", kind, url.Redacted())
	}
	known[hash] = true
	return hash, nil
}

// moveCredentials moves the username and password from an endpoint's URL to its basic_auth
// settings, because Prometheus's client exposes the URL in logs, metrics and errors.
func moveCredentials(from **promconfig.URL, to *promconfig.HTTPClientConfig) {
	user := (*from).User
	if user == nil {
		return
	}
	password, _ := user.Password()
	to.BasicAuth = &promconfig.BasicAuth{Username: user.Username(), Password: promconfig.Secret(password)}
	to.Authorization = nil // Credentials in the URL take precedence.
	bare := *(*from).URL
	bare.User = nil
	*from = &promconfig.URL{URL: &bare}
}

// redactQuery returns a copy of u without the values of its secret parameters.
func redactQuery(u *promconfig.URL) *promconfig.URL {
	shown := *u.URL
	shown.RawQuery = redact.Query(u.RawQuery)
	return &promconfig.URL{URL: &shown}
}

// newClient calls one of Prometheus's client constructors. For the same reason as in
// moveCredentials, the client gets a URL with a redacted query, and only its transport knows the
// real one. The metrics of two endpoints cannot collide, because their names differ.
func newClient[C any](create func(*remote.ClientConfig) (C, error), c remote.ClientConfig) (*remote.Client, error) {
	query := c.URL.RawQuery
	c.URL = redactQuery(c.URL)
	created, err := create(&c)
	if err != nil {
		return nil, err
	}
	client, ok := any(created).(*remote.Client)
	if !ok {
		return nil, fmt.Errorf("unexpected remote client type %T", created)
	}
	if c.URL.RawQuery != query {
		client.Client.Transport = queryTransport{client.Client.Transport, query}
	}
	return client, nil
}

func newWriteClient(name string, c *remote.ClientConfig) (*remote.Client, error) {
	return newClient(func(c *remote.ClientConfig) (remote.WriteClient, error) { return remote.NewWriteClient(name, c) }, *c)
}

func newReadClient(name string, c *remote.ClientConfig) (remote.ReadClient, error) {
	return newClient(func(c *remote.ClientConfig) (remote.ReadClient, error) { return remote.NewReadClient(name, c) }, *c)
}

// queryTransport sets the query of each request, except for those that follow a redirect.
type queryTransport struct {
	next  http.RoundTripper
	query string
}

func (t queryTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Response == nil {
		r = r.Clone(r.Context())
		r.URL.RawQuery = t.query
	}
	return t.next.RoundTrip(r)
}

// CheckWriteConfig returns the error that Shipper.ApplyConfig would return for c.
func CheckWriteConfig(c *config.Config) error {
	_, err := newEndpoints(c)
	return err
}

// CheckReadConfig returns the error that Reader.ApplyConfig would return for c.
func CheckReadConfig(c *config.Config) error {
	_, err := new(Reader).replaceEndpoints(c)
	return err
}
