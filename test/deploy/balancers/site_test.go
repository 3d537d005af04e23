// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package balancers_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/framework/netns"
)

// The front ends, in the order of the table's columns.
const (
	viaHAProxy = iota
	viaNginx
	viaCaddy
	viaTraefik
	viaTCP
	viaDNS
	frontEnds
)

var frontEndNames = [frontEnds]string{"HAProxy", "nginx", "Caddy", "Traefik", "TCP balancer", "Round-robin DNS"}

// Each client has its own round-robin name, so that the others do not change its order.
var roundRobinNames = []string{"dashboard.test", "sender.test", "prometheus.test"}

// site is a cluster with all front ends and their clients. All of them use TLS and passwords.
type site struct {
	cluster *local.Cluster
	spares  *local.Cluster // Unstarted nodes with the same IDs, on other machines.
	hosts   map[*local.Server]*netns.Host
	current [3]atomic.Pointer[local.Server] // cluster.Nodes, for other goroutines.
	secrets *secrets
	dns     *nameServer
	nginx   *local.Server

	dashboards, senders [frontEnds]*user
	exporters           [frontEnds]*user // Only behind the proxies.
	prometheus          []*harness.Sender
	written             *ledger.Ledger
	stops               []func()
}

func startSite(t *testing.T) *site {
	t.Helper()
	network := createNetwork(t, 6)
	s := &site{hosts: map[*local.Server]*netns.Host{}, dns: startNameServer(t, network), written: ledger.New("balanced")}
	s.secrets = initSecrets(t)
	s.cluster = s.prepareNodes(t, network.Hosts[:3])
	s.spares = s.prepareNodes(t, network.Hosts[3:])
	for _, spare := range s.spares.Nodes {
		for _, h := range network.Hosts[:3] {
			spare.AddFlags("--cluster.peer=" + h.Addr + ":9190")
		}
	}
	harness.Start(t, s.cluster)
	s.publishAddresses()

	o := proxyOptions{nodes: []string{"n1.test:9090", "n2.test:9090", "n3.test:9090"}, secrets: s.secrets, wrapper: s.dns.wrapper(t, "")}
	s.nginx = startNginx(t, o)
	shared := [frontEnds]string{
		viaHAProxy: startHAProxy(t, o).Addr,
		viaNginx:   s.nginx.Addr,
		viaCaddy:   startCaddy(t, o).Addr,
		viaTCP:     startTCPBalancer(t, func(node int) *local.Server { return s.current[node].Load() }),
	}
	if !testing.Short() { // See caddyAndTraefik.
		shared[viaTraefik] = startTraefik(t, o).Addr
	}
	for via, name := range frontEndNames {
		if via != viaDNS && shared[via] == "" {
			continue
		}
		addr := func(client string) string {
			if via == viaDNS {
				return client + ".test:9090"
			}
			return shared[via]
		}
		dashboard := s.newUser(t, "the dashboard behind "+name, "grafana", addr("dashboard"))
		sender := s.newUser(t, "the sender behind "+name, "writer", addr("sender"))
		dashboard.isSticky = via >= viaTCP
		sender.isSticky = via >= viaTCP
		s.dashboards[via], s.senders[via] = dashboard, sender
		s.stops = append(s.stops,
			dashboard.run(t, dashboard.query),
			sender.run(t, func(ctx context.Context) { sender.write(ctx, s.written) }))
		if via < viaTCP {
			exporter := s.newUser(t, "the OTLP exporter behind "+name, "writer", shared[via])
			exporter.cl.HTTP.Transport.(*http.Transport).ForceAttemptHTTP2 = true // As the Collector does.
			s.exporters[via] = exporter
			s.stops = append(s.stops, exporter.run(t, exporter.export))
		}
		if !testing.Short() {
			s.prometheus = append(s.prometheus, harness.StartSenderTo(t, s.secrets.remoteWrite(addr("prometheus")), o.wrapper...))
		}
	}
	return s
}

// prepareNodes returns a node for each host, with a small disk of its own.
func (s *site) prepareNodes(t *testing.T, hosts []*netns.Host) *local.Cluster {
	t.Helper()
	o := local.ClusterOptions{Dir: t.TempDir(), Flags: []string{"--web.enable-otlp-receiver"}}
	for i, h := range hosts {
		o.Hosts = append(o.Hosts, local.Host{Addr: h.Addr, Command: h.Command()})
		dir := filepath.Join(o.Dir, fmt.Sprint("n", i+1))
		require.NoError(t, os.Mkdir(dir, 0o700))
		require.NoError(t, syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=512m"))
		t.Cleanup(func() { assert.NoError(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	}
	c := harness.Prepare(t, o)
	s.secrets.secureNodes(t, c)
	for i, n := range c.Nodes {
		s.hosts[n] = hosts[i]
	}
	return c
}

// publishAddresses gives the nodes' current addresses to DNS and to the TCP balancer.
func (s *site) publishAddresses() {
	var ips []string
	for i, n := range s.cluster.Nodes {
		s.current[i].Store(n)
		s.dns.set(n.Name+".test", s.hosts[n].Addr)
		ips = append(ips, s.hosts[n].Addr)
	}
	for _, name := range roundRobinNames {
		s.dns.set(name, ips...)
	}
}

func (s *site) users() []*user {
	all := slices.Concat(s.dashboards[:], s.senders[:], s.exporters[:])
	return slices.DeleteFunc(all, func(u *user) bool { return u == nil })
}

// awaitUsers waits until check succeeds for all users.
func (s *site) awaitUsers(t *testing.T, what string, check func(*user) error) {
	t.Helper()
	harness.Await(t, 3*clientTimeout, what, func(context.Context) error {
		var errs []error
		for _, u := range s.users() {
			errs = append(errs, check(u))
		}
		return errors.Join(errs...)
	})
}

// gatherOn waits until each user has reached n. Those that stay on one node then use n, which is
// the worst case for a fault on n.
func (s *site) gatherOn(t *testing.T, n *local.Server) {
	t.Helper()
	for _, u := range s.users() {
		u.moveTo(n.Name)
	}
	s.awaitUsers(t, "the clients to reach "+n.Name, (*user).checkMoved)
}

// awaitServedWithout waits until all users get responses from other nodes than n.
func (s *site) awaitServedWithout(t *testing.T, n *local.Server) {
	t.Helper()
	now := time.Now()
	s.awaitUsers(t, "the clients to leave "+n.Name, func(u *user) error { return u.checkServed(now, n.Name) })
}

// finish stops the clients, and checks that every node has every acknowledged sample.
func (s *site) finish(t *testing.T) {
	t.Helper()
	for _, stop := range s.stops {
		stop()
	}
	harness.CheckSamples(t, s.written, harness.Clients(t, s.cluster.Nodes))
	for _, p := range s.prometheus {
		p.Finish(t, s.cluster)
	}
}
