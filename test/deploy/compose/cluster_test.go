// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package compose_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// cluster is a project and the clients for its published ports.
type cluster struct {
	*project
	writer, reader *client.Client // Both go through HAProxy.
	alertmanager   *client.Client
	nodes          map[string]*client.Client
}

// plainCluster returns the clients for compose.yaml.
func plainCluster(t *testing.T, p *project) *cluster {
	c := &cluster{project: p, nodes: map[string]*client.Client{}}
	c.writer = p.client(t, "haproxy", nil)
	c.reader = p.client(t, "haproxy", nil)
	c.alertmanager = p.client(t, "alertmanager", nil)
	for _, node := range nodes {
		c.nodes[node] = p.client(t, node, nil)
	}
	return c
}

const credentials = "secure/secrets/clients/"

// secureCluster adds compose.secure.yaml to a project, and returns clients that have the
// credentials from setup.sh.
func secureCluster(t *testing.T, p *project) *cluster {
	_, err := output(t.Context(), p.dir, nil, "secure/setup.sh")
	require.NoError(t, err)
	p.files = append(p.files, "compose.secure.yaml")

	c := &cluster{project: p, nodes: map[string]*client.Client{}}
	c.writer = p.signIn(t, "sender")
	c.reader = p.signIn(t, "grafana")
	c.alertmanager = p.client(t, "alertmanager", nil)
	operator, err := tls.X509KeyPair([]byte(p.read(t, credentials+"operator.crt")), []byte(p.read(t, credentials+"operator.key")))
	require.NoError(t, err)
	for _, node := range nodes {
		c.nodes[node] = p.client(t, node, p.tlsConfig(t, operator))
	}
	return c
}

// client returns a client for a service's published port. It uses TLS unless config is nil.
func (p *project) client(t *testing.T, service string, config *tls.Config) *client.Client {
	scheme := "http"
	if config != nil {
		scheme = "https"
	}
	cl := client.New(fmt.Sprintf("%s://127.0.0.1:%d", scheme, p.ports[service]))
	// A connection to a disconnected container hangs, so a request must end in time for a retry.
	cl.HTTP = &http.Client{Transport: &http.Transport{TLSClientConfig: config}, Timeout: timeout / 6}
	t.Cleanup(cl.Close)
	return cl
}

func (p *project) tlsConfig(t *testing.T, certificates ...tls.Certificate) *tls.Config {
	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM([]byte(p.read(t, credentials+"ca.crt"))))
	return &tls.Config{RootCAs: roots, ServerName: "localhost", Certificates: certificates}
}

// signIn returns a client for HAProxy with a user's password.
func (p *project) signIn(t *testing.T, user string) *client.Client {
	cl := p.client(t, "haproxy", p.tlsConfig(t))
	secret := user + ":" + p.read(t, credentials+user+".password")
	cl.Header = http.Header{"Authorization": {"Basic " + base64.StdEncoding.EncodeToString([]byte(secret))}}
	return cl
}

// await is like harness.Await, but polls less often because most conditions cost a query.
func await(t *testing.T, what string, f func(context.Context) error) {
	t.Helper()
	harness.Await(t, timeout, what, func(ctx context.Context) error {
		err := f(ctx)
		if err != nil {
			time.Sleep(200 * time.Millisecond)
		}
		return err
	})
}

// awaitLeader waits until all nodes are ready, reach each other and follow one leader, and returns
// that leader.
func (c *cluster) awaitLeader(t *testing.T) (leader string) {
	t.Helper()
	await(t, "three ready nodes", func(ctx context.Context) error {
		for i, node := range nodes {
			if _, err := c.nodes[node].Get(ctx, "/-/ready", nil); err != nil {
				return err
			}
			var status struct {
				Leader    string `json:"leader"`
				Reachable int    `json:"reachable_voters"`
			}
			if err := c.nodes[node].Data(ctx, "/api/v1/cluster", nil, &status); err != nil {
				return err
			}
			if i == 0 {
				leader = status.Leader
			}
			if leader == "" || status.Leader != leader || status.Reachable != len(nodes) {
				return fmt.Errorf("%s reports %+v, and %s follows %q", node, status, nodes[0], leader)
			}
		}
		return nil
	})
	return leader
}

// awaitHealthy waits until the health check of each node's container passes.
func (c *cluster) awaitHealthy(t *testing.T) {
	t.Helper()
	for _, node := range nodes {
		await(t, "the health check of "+node, func(context.Context) error {
			if status := c.inspect(t, node, ".State.Health.Status"); status != "healthy" {
				return fmt.Errorf("%s: %s", status, c.inspect(t, node, "json .State.Health.Log"))
			}
			return nil
		})
	}
}

// awaitValue waits until a query through HAProxy returns one sample with the given value.
func (c *cluster) awaitValue(t *testing.T, expr string, want int) {
	t.Helper()
	await(t, fmt.Sprintf("%s to be %d", expr, want), func(ctx context.Context) error {
		return c.reader.Expect(ctx, expr, float64(want))
	})
}
