// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package balancers_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
)

const (
	// clientTimeout is the default of both Prometheus's remote_timeout and Grafana's data sources.
	clientTimeout = 30 * time.Second
	// clientPause is the time between two requests of a client, whether or not the first failed.
	clientPause = 100 * time.Millisecond
)

// retryableStatuses are those after which all senders retry. OTLP senders do not after status 500.
var retryableStatuses = []int{http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout}

// every calls f at the given interval until ctx ends.
func every(ctx context.Context, interval time.Duration, f func()) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for ctx.Err() == nil {
		f()
		select {
		case <-ctx.Done():
		case <-ticker.C:
		}
	}
}

// user is a dashboard, a sender or an OTLP exporter. It sends one request after another, and keeps
// its connection.
type user struct {
	name string
	cl   *client.Client
	// isSticky is set if its connection stays on one node. The others need not reconnect to move, and
	// their TLS handshakes would only slow down the requests that are measured.
	isSticky bool

	mu      sync.Mutex
	want    string    // If set, the node that the user has yet to reach.
	node    string    // The node of the last success.
	last    time.Time // The time of the last success.
	outage  outage
	failure error // The last failure.
	refusal error // The first failure with a status that is not retryable.
}

// outage is what a user noticed of a fault.
type outage struct {
	gap    time.Duration // The longest time between two successes.
	wait   time.Duration // The longest time that one query took.
	failed int
}

// newUser returns a user with Go's default transport, except for the resolver and the CA. It uses
// HTTP/1.1, as Grafana and the remote write of Prometheus 3 do.
func (s *site) newUser(t *testing.T, name, login, addr string) *user {
	t.Helper()
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.Proxy = nil
	transport.DialContext = (&net.Dialer{Timeout: 30 * time.Second, Resolver: s.dns.resolver()}).DialContext
	transport.TLSClientConfig = s.secrets.tls.Clone()
	transport.ForceAttemptHTTP2 = false
	cl := client.New("https://" + addr)
	cl.Header = s.secrets.login(t, login)
	cl.HTTP = &http.Client{Transport: transport, Timeout: clientTimeout}
	return &user{name: name, cl: cl}
}

// run calls request until the test ends or the returned function is called.
func (u *user) run(t *testing.T, request func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { every(ctx, clientPause, func() { request(ctx) }) })
	stop = func() {
		cancel()
		running.Wait()
		u.cl.Close()
	}
	t.Cleanup(stop)
	return stop
}

// query posts a form, as Grafana does.
func (u *user) query(ctx context.Context) {
	form := url.Values{"query": {"count(up)"}}
	start := time.Now()
	resp, err := u.cl.Do(ctx, http.MethodPost, "/api/v1/query", formHeader, []byte(form.Encode()))
	u.mu.Lock()
	u.outage.wait = max(u.outage.wait, time.Since(start))
	u.mu.Unlock()
	_ = u.record(resp, err)
}

// write sends a sample, and repeats it until it is acknowledged.
func (u *user) write(ctx context.Context, written *ledger.Ledger) {
	_ = written.WriteOne(func(body []byte) error {
		for u.record(u.cl.WriteBody(ctx, body)) != nil {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(clientPause):
			}
		}
		return nil
	})
}

// export sends a sample with OTLP.
func (u *user) export(ctx context.Context) {
	const request = `{"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"name": "exported", "gauge": {"dataPoints": [
		{"timeUnixNano": "%d", "asDouble": 1, "attributes": [{"key": "exporter", "value": {"stringValue": %q}}]}]}}]}]}]}`
	body := fmt.Appendf(nil, request, time.Now().UnixNano(), u.name)
	_ = u.record(u.cl.Do(ctx, http.MethodPost, "/api/v1/otlp/v1/metrics", http.Header{"Content-Type": {"application/json"}}, body))
}

// record notes the result of a request, and returns an error unless it succeeded.
func (u *user) record(resp *client.Response, err error) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if err == nil {
		err = resp.Err()
		if err != nil && !slices.Contains(retryableStatuses, resp.Status) && u.refusal == nil {
			u.refusal = err
		}
	}
	if err != nil {
		u.outage.failed++
		u.failure = err
		return err
	}
	u.outage.gap = max(u.outage.gap, time.Since(u.last))
	u.last = time.Now()
	u.node = resp.Header.Get("X-Deucalion-Node")
	if u.want == u.node {
		u.want = ""
	} else if u.want != "" && u.isSticky {
		u.cl.Close()
	}
	return nil
}

// moveTo makes a sticky user reconnect until the node responds.
func (u *user) moveTo(node string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.want = node
}

func (u *user) checkMoved() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.want != "" {
		return fmt.Errorf("%s is on %s, not on %s", u.name, u.node, u.want)
	}
	return nil
}

// checkServed returns an error unless the user's last success came after since, and from another
// node than except.
func (u *user) checkServed(since time.Time, except string) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	switch {
	case !u.last.After(since):
		return fmt.Errorf("%s gets no successful response; last failure: %v", u.name, u.failure)
	case u.node == except:
		return fmt.Errorf("%s is still on %s", u.name, except)
	}
	return nil
}

// takeOutage returns what the user has noticed since the last call, and its first refusal.
func (u *user) takeOutage() (outage, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	o := u.outage
	u.outage = outage{}
	return o, u.refusal
}
