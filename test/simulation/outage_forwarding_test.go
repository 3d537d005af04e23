// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/common/promslog"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/kv"
	own "github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockfile"
)

const (
	relayInterval = 5 * time.Second
	relayOutage   = 90 * time.Second
	returnWait    = 20 * time.Second
	relayConfig   = `
global: {scrape_interval: 5s, scrape_timeout: 2s, external_labels: {cluster: sim}, scrape_native_histograms: true}
scrape_configs: [{job_name: pods, static_configs: [{targets: ['%[1]s:8000', '%[1]s:8001', '%[1]s:8002']}]}]
remote_write: [{name: stock, url: 'http://%[2]s:9201', send_native_histograms: true}]
`
)

// relayRun is a cluster that scrapes floats and histograms, and sends them to Prometheus's receiver
// and head with their default settings.
type relayRun struct {
	*world
	leader, second, third *machine // The first leader and its followers.
	head                  *tsdb.Head
	down                  atomic.Bool // Whether the endpoint responds with status 503.
}

// servePods exposes a gauge and a native histogram, whose series end every 20 seconds.
func servePods(w http.ResponseWriter, r *http.Request) {
	pod := prometheus.Labels{"pod": strconv.FormatInt(time.Now().Unix()/20, 10)}
	gauge := prometheus.NewGauge(prometheus.GaugeOpts{Name: "orders", ConstLabels: pod})
	gauge.SetToCurrentTime()
	histogram := prometheus.NewHistogram(prometheus.HistogramOpts{Name: "latency", ConstLabels: pod, NativeHistogramBucketFactor: 2})
	histogram.Observe(1)
	registry := prometheus.NewRegistry()
	registry.MustRegister(gauge, histogram)
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{DisableCompression: true}).ServeHTTP(w, r)
}

func runRelay(t *testing.T, nodes int, play func(r *relayRun)) {
	inWorld(t, 1, 1, func(w *world) {
		r := &relayRun{world: w}
		options := tsdb.DefaultHeadOptions()
		options.ChunkDirRoot, options.StripeSize = w.TempDir(), 16
		var err error
		r.head, err = tsdb.NewHead(nil, nil, nil, nil, options, nil)
		require.NoError(w, err)
		defer r.head.Close()
		require.NoError(w, r.head.Init(math.MinInt64))
		protocols := remoteapi.MessageTypes{remoteapi.WriteV1MessageType, remoteapi.WriteV2MessageType}
		receiver := remote.NewWriteHandler(promslog.NewNopLogger(), nil, r.head, protocols, false, false)
		defer r.serve(remoteStore, remoteStoreIP, 9201, func(w http.ResponseWriter, req *http.Request) {
			if r.down.Load() {
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			}
			receiver.ServeHTTP(w, req)
		}).Close()
		for port := 8000; port <= 8002; port++ {
			defer r.serve(scrapeTargets, targetIP, port, servePods).Close()
		}
		w.config = fmt.Sprintf(relayConfig, targetIP, remoteStoreIP)
		w.startNodes(nodes)
		defer w.stopAll()
		w.awaitHealthy()
		time.Sleep(30 * time.Second)
		roles := r.roles()
		r.leader, r.second, r.third = roles.leader, roles.followers[0], roles.followers[1]
		play(r)
	})
}

func (r *relayRun) serve(name service, ip string, port int, h http.HandlerFunc) *http.Server {
	l, err := r.net.Host(string(name), ip).Listen(fmt.Sprint(ip, ":", port))
	require.NoError(r, err)
	server := &http.Server{Handler: h}
	go func() { _ = server.Serve(l) }() // Serve returns ErrServerClosed.
	return server
}

func (r *relayRun) roles() *injection {
	s := &injection{w: r.world, rng: r.rng(11, 0)}
	s.findLeader()
	return s
}

// killFor kills the machines, and starts them after d.
func (r *relayRun) killFor(d time.Duration, machines ...*machine) {
	for _, m := range machines {
		m.kill(false)
	}
	time.Sleep(d)
	r.restartStopped()
}

// relayedSamples describes the samples in a closed range.
func (r *relayRun) relayedSamples(from storage.Queryable, mint, maxt time.Time) (all []string) {
	q, err := from.Querier(mint.UnixMilli(), maxt.UnixMilli())
	require.NoError(r, err)
	defer q.Close()
	set := q.Select(r.Context(), true, nil, labels.MustNewMatcher(labels.MatchEqual, "job", "pods"))
	for set.Next() {
		ls := labels.NewBuilder(set.At().Labels()).Del("cluster").Labels()
		it := set.At().Iterator(nil)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			x := own.SampleAt(it, kind)
			description := fmt.Sprint(kind, x.V)
			if x.IsStale() {
				description = "stale"
			}
			if x.T >= mint.UnixMilli() && x.T <= maxt.UnixMilli() {
				all = append(all, fmt.Sprintln(ls, time.UnixMilli(x.T).Format(time.StampMilli), description))
			}
		}
	}
	require.NoError(r, set.Err())
	return all
}

// unrelayed returns the stored samples since from that the endpoint lacks, other than the newest.
func (r *relayRun) unrelayed(from time.Time) []string {
	to := time.Now().Add(-3 * time.Second)
	stored := r.relayedSamples(r.roles().leader.running.Load().fsm, from, to)
	require.NotEmpty(r, stored)
	received := map[string]bool{}
	head := storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) { return blockfile.NewQuerier(r.head, mint, maxt) })
	for _, x := range r.relayedSamples(head, from, to) {
		received[x] = true
	}
	return slices.DeleteFunc(stored, func(x string) bool { return received[x] })
}

// lag returns the age of the newest sample at the endpoint.
func (r *relayRun) lag() time.Duration { return time.Since(time.UnixMilli(r.head.MaxTime())) }

func TestEndpointGetsTheOutage(t *testing.T) {
	for name, c := range map[string]struct {
		nodes int
		play  func(r *relayRun)
	}{
		"a follower survives": {3, func(r *relayRun) { r.killFor(relayOutage, r.leader, r.second) }},
		"the leader survives": {3, func(r *relayRun) { r.killFor(relayOutage, r.second, r.third) }},
		"two islands":         {5, func(r *relayRun) { r.killFor(relayOutage, r.machines[:3]...) }},
		"three islands": {3, func(r *relayRun) {
			r.net.Cut(false, slices.Concat(r.flowsAround(r.leader), r.flowsAround(r.second))...)
			time.Sleep(relayOutage)
			r.net.Cut(false, r.flowsAround(r.leader)...)
			time.Sleep(12 * time.Second)
		}},
		"low disks": {3, func(r *relayRun) {
			for _, m := range r.machines {
				m.freeBytes.Store(new(int64(minFree * 7 / 8)))
			}
			time.Sleep(relayOutage)
		}},
		"two windows": {3, func(r *relayRun) { r.killFor(125*time.Minute, r.leader, r.second) }},
		"all nodes restart": {3, func(r *relayRun) {
			r.leader.kill(false)
			r.second.kill(false)
			time.Sleep(relayOutage)
			r.third.stop()
		}},
		"two outages and a restart while the endpoint is down": {3, func(r *relayRun) {
			r.down.Store(true)
			for range 2 {
				r.killFor(relayOutage, r.leader, r.second)
				time.Sleep(time.Minute)
			}
			r.killFor(10*time.Second, r.third)
			time.Sleep(20 * time.Second)
		}},
		"leaders change during the outage's backlog": {3, func(r *relayRun) {
			r.leader.kill(false)
			r.second.kill(false)
			time.Sleep(relayOutage)
			r.down.Store(true)
			r.restartStopped()
			for range 3 {
				time.Sleep(20 * time.Second)
				r.killFor(5*time.Second, r.roles().leader)
			}
		}},
	} {
		if testing.Short() && name != "three islands" && name != "a follower survives" {
			continue
		}
		t.Run(name, func(t *testing.T) {
			runRelay(t, c.nodes, func(r *relayRun) {
				start := time.Now()
				c.play(r)
				r.repair()
				r.down.Store(false)
				r.awaitHealthy()
				time.Sleep(time.Minute)
				merged := r.relayedSamples(r.third.running.Load().fsm, start.Add(30*time.Second), start.Add(time.Minute))
				require.NotEmpty(r, merged, "the cluster lacks the outage")
				require.True(r, slices.ContainsFunc(merged, func(x string) bool { return strings.Contains(x, "histogram") }))
				require.Empty(r, r.unrelayed(start))
				require.Zero(r, r.sum("deucalion_remote_storage_dropped_samples_total"))
				require.Zero(r, r.sum("deucalion_island_unsent_samples_total"))
			})
		})
	}
}

// The live samples wait only when the node returns, and only once for a flapping link.
func TestCutOffNodeDelaysLiveSamplesOnce(t *testing.T) {
	runRelay(t, 3, func(r *relayRun) {
		defer r.serve("exporter", "127.0.0.1", 9100, servePods).Close()
		r.scrapeLocalhost()
		for _, pick := range []func(*injection) *machine{
			func(s *injection) *machine { return s.followers[0] },
			func(s *injection) *machine { return s.leader },
		} {
			cut := pick(r.roles())
			for _, wait := range []time.Duration{returnWait, 0, 0} {
				r.net.Cut(false, r.flowsAround(cut)...)
				time.Sleep(15 * time.Second)
				r.requireLag(45*time.Second, 0)
				marked := cut.running.Load().fsm.Changed(kv.IslandReturns.Prefix())
				r.repair()
				r.requireLag(30*time.Second, wait)
				r.requireLag(15*time.Second, 0)
				select {
				case <-marked:
					require.Positive(r, wait, "a flapping node has marked its return")
				default:
					require.Zero(r, wait, "the node has not marked its return")
				}
			}
			time.Sleep(3 * time.Minute)
		}
	})
}

// requireLag checks for a while that the live samples wait for at most wait.
func (r *relayRun) requireLag(during, wait time.Duration) {
	for start := time.Now(); time.Since(start) < during; time.Sleep(time.Second) {
		require.Less(r, r.lag(), relayInterval+2*time.Second+wait)
	}
}

func TestReturnWithStuckMergeDelaysLiveSamplesBriefly(t *testing.T) {
	runRelay(t, 3, func(r *relayRun) {
		defer r.serve("exporter", "127.0.0.1", 9100, servePods).Close()
		r.scrapeLocalhost()
		r.net.Cut(false, r.flowsAround(r.third)...)
		time.Sleep(relayOutage)
		r.net.Cut(false)
		for r.third.running.Load().metric("deucalion_island") == 1 {
			time.Sleep(time.Millisecond)
		}
		r.third.kill(false)
		r.requireLag(30*time.Second, returnWait)
		r.requireLag(30*time.Second, 0)
		r.repair()
	})
}

func TestEndpointGetsCutOffMachine(t *testing.T) {
	for name, afterCut := range map[string]func(r *relayRun){
		"at once": func(*relayRun) {},
		"in the backlog of another leader": func(r *relayRun) {
			r.down.Store(true)
			r.repair()
			time.Sleep(time.Minute)
			r.killFor(10*time.Second, r.roles().leader)
			r.down.Store(false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runRelay(t, 3, func(r *relayRun) {
				defer r.serve("exporter", "127.0.0.1", 9100, servePods).Close()
				r.scrapeLocalhost()
				r.net.Cut(false, r.flowsAround(r.third)...)
				from := time.Now()
				time.Sleep(relayOutage)
				to := time.Now()
				afterCut(r)
				r.repair()
				r.awaitHealthy()
				time.Sleep(time.Minute)
				isOther := func(x string) bool {
					return !strings.Contains(x, `"orders"`) || !strings.Contains(x, `instance="`+r.third.id)
				}
				stored := slices.DeleteFunc(r.relayedSamples(r.third.running.Load().fsm, from, to), isOther)
				require.GreaterOrEqual(r, len(stored), int(relayOutage/relayInterval))
				require.Empty(r, slices.DeleteFunc(r.unrelayed(from), isOther))
			})
		})
	}
}

// scrapeLocalhost replaces the first target with one on each machine.
func (r *relayRun) scrapeLocalhost() {
	r.editConfig = func(_ *machine, c *config.Config) {
		local, err := config.Load(strings.ReplaceAll(r.config, targetIP+":8000", "127.0.0.1:9100"), promslog.NewNopLogger())
		require.NoError(r, err)
		c.ScrapeConfigs = local.ScrapeConfigs
	}
	for _, m := range r.machines {
		require.NoError(r, m.running.Load().loadConfig())
	}
	time.Sleep(30 * time.Second)
}

// The samples that the island merges afterward are too late for the endpoint, and count as dropped.
func TestLiveSamplesWaitBrieflyForAnIsland(t *testing.T) {
	for name, c := range map[string]struct {
		fault   func(r *relayRun)
		maxWait time.Duration
	}{
		"absent": {func(r *relayRun) { r.net.Cut(false, r.flowsAround(r.third)...) }, 40 * time.Second},
		"stuck":  {func(r *relayRun) { r.third.fillDisk() }, 80 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			runRelay(t, 3, func(r *relayRun) {
				start := time.Now()
				r.leader.kill(false)
				r.second.kill(false)
				time.Sleep(relayOutage)
				c.fault(r)
				r.restartStopped()
				time.Sleep(c.maxWait)
				require.Less(r, r.lag(), relayInterval+2*time.Second)
				r.repair()
				r.awaitHealthy()
				time.Sleep(2 * time.Minute)
				missing := len(r.unrelayed(start))
				require.Positive(r, missing)
				require.EqualValues(r, missing, r.sum("deucalion_remote_storage_dropped_samples_total"))
			})
		})
	}
}
