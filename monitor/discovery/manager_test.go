// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package discovery

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	common "github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/discovery"
	httpsd "github.com/prometheus/prometheus/discovery/http"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/stretchr/testify/require"
)

func testOptions(t *testing.T) (Options, *prometheus.Registry) {
	registry := prometheus.NewRegistry()
	metrics, err := discovery.CreateAndRegisterSDMetrics(registry)
	require.NoError(t, err)
	return Options{Name: "test", Logger: slog.New(slog.DiscardHandler), Registerer: registry, SDMetrics: metrics}, registry
}

func newTestManager(t *testing.T, options ...func(*discovery.Manager)) (*Manager, *prometheus.Registry) {
	o, registry := testOptions(t)
	m, err := NewManager(t.Context(), o, options...)
	require.NoError(t, err)
	return m, registry
}

func apply(t *testing.T, m *Manager, configs map[string]discovery.Configs) map[string]Set {
	sets, err := m.ApplyConfig(configs)
	require.NoError(t, err)
	return sets
}

func group(source string, addresses ...model.LabelValue) *targetgroup.Group {
	g := &targetgroup.Group{Source: source}
	for _, a := range addresses {
		g.Targets = append(g.Targets, model.LabelSet{model.AddressLabel: a})
	}
	return g
}

type brokenConfig struct{ discovery.StaticConfig }

func (brokenConfig) NewDiscoverer(discovery.DiscovererOptions) (discovery.Discoverer, error) {
	return nil, errors.New("broken")
}

func TestUpdatesAndTheirMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := newTestManager(t)
		var updates atomic.Int64
		go m.Run(func() { updates.Add(1) })
		static := discovery.StaticConfig{group("a", "a:1"), group("b", "b:1"), group("c", "c:1")}
		set := apply(t, m, map[string]discovery.Configs{"job": {static}, "broken": {brokenConfig{}}})["job"]
		changed := group("b", "b:1", "b:2", "b:3")
		set[0].Record([]*targetgroup.Group{group("a", "a:1"), nil, changed, group("c")})
		time.Sleep(time.Hour)
		require.EqualValues(t, 1, updates.Load())
		require.Equal(t, []*targetgroup.Group{static[0], changed}, set.Groups())
		require.Same(t, static[0], set.Groups()[0])
		require.EqualValues(t, 4, testutil.ToFloat64(m.metrics.DiscoveredTargets.WithLabelValues("job")))
		require.EqualValues(t, 1, testutil.ToFloat64(m.metrics.FailedConfigs))

		require.Same(t, set[0], apply(t, m, map[string]discovery.Configs{"renamed": {static}})["renamed"][0])
		time.Sleep(time.Second)
		require.EqualValues(t, 2, updates.Load())
		require.Zero(t, testutil.ToFloat64(m.metrics.FailedConfigs))
		require.Equal(t, 1, testutil.CollectAndCount(m.metrics.DiscoveredTargets))
		require.Equal(t, 1, testutil.CollectAndCount(m.metrics.LastUpdated))
	})
}

// costlyHTTP is an HTTP discovery that refreshes once, and takes 100 ms to decode the response.
type costlyHTTP struct {
	*httpsd.SDConfig
	cpu       *fakeCPU
	discovery *httpsd.Discovery
}

func (c costlyHTTP) NewDiscoverer(o discovery.DiscovererOptions) (_ discovery.Discoverer, err error) {
	c.discovery, err = httpsd.NewDiscovery(c.SDConfig, o)
	return c, err
}

func (c costlyHTTP) Run(ctx context.Context, updates chan<- []*targetgroup.Group) {
	groups, err := c.discovery.Refresh(ctx)
	if err == nil {
		c.cpu.compute(100 * time.Millisecond)
		updates <- groups
	}
}

// dialFake connects to a discovery server whose behavior depends on the requested host.
func dialFake(context.Context, string, string) (net.Conn, error) {
	const body = `[{"targets": ["a:1"]}]`
	client, server := net.Pipe()
	bodyDue := time.After(time.Second)
	go func() {
		defer server.Close()
		r, err := http.ReadRequest(bufio.NewReader(server))
		if err != nil {
			return
		}
		header := fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\n", len(body))
		switch r.Host {
		case "closing.test":
			fmt.Fprint(server, header+"Connection: close\r\n\r\n"+body)
		case "slow.test":
			fmt.Fprint(server, header+"\r\n")
			<-bodyDue
			fmt.Fprint(server, body)
		default:
			fmt.Fprint(server, header+"\r\n")
			_, _ = io.Copy(io.Discard, server)
		}
	}()
	return client, nil
}

func TestHTTPResponsesAreDecodedInTurns(t *testing.T) {
	for _, working := range []string{"closing.test", "slow.test"} {
		synctest.Test(t, func(t *testing.T) {
			var cpu fakeCPU
			m, _ := newTestManager(t, discovery.HTTPClientOptions(common.WithDialContextFunc(dialFake)))
			m.gate = cpu.gate(0)
			configs := map[string]discovery.Configs{}
			for i := range 50 {
				for _, host := range []string{working, "hung.test"} {
					cfg := httpsd.DefaultSDConfig
					cfg.URL = fmt.Sprintf("http://%s/%d", host, i)
					configs[host] = append(configs[host], costlyHTTP{SDConfig: &cfg, cpu: &cpu})
				}
			}
			sets := apply(t, m, configs)
			time.Sleep(7 * time.Second)
			require.Len(t, sets[working].Groups(), 50)
			require.Equal(t, 1, cpu.peak, working)
		})
	}
}

// stream is a mechanism that passes on the updates of a channel.
type stream struct {
	discovery.StaticConfig
	source chan []*targetgroup.Group
}

func (s stream) NewDiscoverer(discovery.DiscovererOptions) (discovery.Discoverer, error) {
	return s, nil
}

func (s stream) Run(_ context.Context, updates chan<- []*targetgroup.Group) {
	for groups := range s.source {
		updates <- groups
	}
}

func TestStreamTakesTurnsAfterItsFirstResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := newTestManager(t)
		m.gate = new(fakeCPU).gate(50)
		s := stream{source: make(chan []*targetgroup.Group)}
		defer close(s.source)
		set := apply(t, m, map[string]discovery.Configs{"job": {s}})["job"]
		for i, wantQueued := range []bool{false, false, true} {
			m.gate.newWorker().resume(t.Context())
			s.source <- []*targetgroup.Group{group(fmt.Sprint(i), "a:1")}
			synctest.Wait()
			require.Equal(t, wantQueued, set[0].Queued())
			time.Sleep(FirstResultTime / 2)
			require.Len(t, set.Groups(), i+1)
		}
	})
}
