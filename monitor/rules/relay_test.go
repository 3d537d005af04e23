// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/notifier"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// hang is the status with which an Alertmanager does not respond.
const hang = -1

// relayHarness runs the notifier of the leader n1 and the rulers of its peers in simulated time.
type relayHarness struct {
	t        *testing.T
	cluster  *fakeCluster
	rulers   []*Ruler
	notifier *termNotifier
	metrics  *prometheus.Registry

	mu       sync.Mutex     // Protects the fields below.
	statuses map[string]int // By "node>Alertmanager". The default is 200.
	latency  time.Duration
	requests []string            // As "node>Alertmanager".
	received map[string][]string // The labels of the accepted alerts, by Alertmanager.
}

// alerting returns a configuration whose relabeling shows how often it was applied.
func alerting(alertmanagers ...string) string {
	const global = "global: {external_labels: {dc: eu, replica: a}}\n"
	if alertmanagers == nil {
		return global
	}
	return global + `
alerting:
  alert_relabel_configs:
  - {source_labels: [steps], target_label: steps, replacement: "${1}g"}
  - {action: labeldrop, regex: replica}
  - {action: drop, source_labels: [alertname], regex: Dropped}
  alertmanagers:
  - static_configs: [{targets: [` + strings.Join(alertmanagers, ",") + `]}]
    alert_relabel_configs: [{source_labels: [steps], target_label: steps, replacement: "${1}e"}]
`
}

// relabeled returns the labels with which the named alerts must arrive.
func relabeled(names ...string) (out []string) {
	for _, name := range names {
		out = append(out, labels.FromStrings("alertname", name, "dc", "eu", "steps", "ge").String())
	}
	return out
}

// emptyState is a State without stored groups.
type emptyState struct{ State }

func (emptyState) Changed(string) <-chan struct{}  { return nil }
func (emptyState) Values(string) map[string][]byte { return nil }

// startRelay starts a node for each configuration. The first one is the leader.
func startRelay(t *testing.T, configs ...string) *relayHarness {
	return startRelayIn(t, TermOptions{Number: 1}, configs...)
}

func startRelayIn(t *testing.T, o TermOptions, configs ...string) *relayHarness {
	ctx := t.Context()
	h := &relayHarness{
		t: t, cluster: newFakeCluster([]string{"n1", "n2", "n3"}[:len(configs)]...), metrics: prometheus.NewRegistry(),
		statuses: map[string]int{}, received: map[string][]string{},
	}
	for i, p := range h.cluster.nodes {
		reg := prometheus.NewRegistry()
		sd, err := discovery.CreateAndRegisterSDMetrics(reg)
		require.NoError(t, err)
		r, err := New(Options{
			Cluster: p, Peers: p.components(), Watcher: emptyState{}, Transport: fakeAlertmanagers{h, p.ID()}, QueueCapacity: 100, MaxBatchSize: 1,
			State: emptyState{}, SDMetrics: sd, Logger: slog.New(slog.DiscardHandler), Registerer: reg,
			Parser:   parser.NewParser(parser.Options{}),
			Suspects: testnode.NewQuarantine(t), Scraper: StalledScraper{},
		})
		require.NoError(t, err)
		t.Cleanup(func() { r.Stop(context.Background()) })
		h.rulers = append(h.rulers, r)
		h.reload(i, configs[i])
	}
	h.wait(startupTime)
	var err error
	h.notifier, err = h.rulers[0].startNotifier(ctx, o, h.rulers[0].config.Load(), h.metrics)
	require.NoError(t, err)
	t.Cleanup(func() { h.notifier.stop(ctx) })
	return h
}

func (h *relayHarness) reload(node int, text string) {
	conf, err := config.Load(text, slog.New(slog.DiscardHandler))
	require.NoError(h.t, err)
	if node == 0 && h.notifier != nil {
		require.NoError(h.t, h.notifier.applyConfig(conf))
	}
	require.NoError(h.t, h.rulers[node].ApplyConfig(conf, &url.URL{}))
}

// wait advances the time and lets the leader see the current attributes of its peers.
func (h *relayHarness) wait(d time.Duration) {
	time.Sleep(d)
	h.cluster.update(func() {})
	synctest.Wait()
}

func (h *relayHarness) send(names ...string) {
	for _, name := range names {
		h.notifier.Send(&notifier.Alert{Labels: labels.FromStrings("alertname", name)})
	}
	synctest.Wait()
}

func (h *relayHarness) respond(status int, paths ...string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, path := range paths {
		h.statuses[path] = status
	}
}

func (h *relayHarness) takeRequests() (requests []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	requests, h.requests = h.requests, nil
	return requests
}

func (h *relayHarness) alertsAt(alertmanager string) []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.received[alertmanager]
}

func (h *relayHarness) requireCounts(sent, dropped float64) {
	h.t.Helper()
	for name, want := range map[string]float64{"sent": sent, "dropped": dropped, "errors": dropped} {
		require.Equal(h.t, want, testnode.Sum(h.t, h.metrics, "prometheus_notifications_"+name+"_total"), name)
	}
}

// fakeAlertmanagers is the network between one node and all Alertmanagers.
type fakeAlertmanagers struct {
	harness *relayHarness
	node    string
}

func (f fakeAlertmanagers) RoundTrip(req *http.Request) (*http.Response, error) {
	var alerts []struct{ Labels labels.Labels }
	if err := json.NewDecoder(req.Body).Decode(&alerts); err != nil {
		return nil, err
	}
	h, path := f.harness, f.node+">"+req.URL.Host
	h.mu.Lock()
	h.requests = append(h.requests, path)
	status, latency := h.statuses[path], h.latency
	switch status {
	case hang:
		latency = time.Hour
	case 0:
		status = http.StatusOK
		for _, a := range alerts {
			h.received[req.URL.Host] = append(h.received[req.URL.Host], a.Labels.String())
		}
	}
	h.mu.Unlock()
	timeutil.Sleep(req.Context(), latency)
	if req.Context().Err() != nil {
		return nil, req.Context().Err()
	}
	return &http.Response{StatusCode: status, Body: http.NoBody}, nil
}

func TestHealthyLeaderSendsOnlyDirectly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startRelay(t, alerting("a"), alerting("a"), alerting("a"))
		h.send("A", "Dropped")
		h.reload(0, strings.Replace(alerting("a"), "Dropped", "Dropped|Other", 1))
		h.send("Other", "B")
		h.wait(time.Minute)
		require.Equal(t, []string{"n1>a", "n1>a"}, h.takeRequests())
		require.Equal(t, relabeled("A", "B"), h.alertsAt("a"))
		require.Equal(t, health.Healthy, h.notifier.relay.health().State)
	})
}

func TestDrainAwaitsRequestInFlight(t *testing.T) {
	for latency, want := range map[time.Duration]time.Duration{300 * time.Millisecond: 300 * time.Millisecond, time.Hour: time.Second} {
		synctest.Test(t, func(t *testing.T) {
			h := startRelay(t, alerting("a"), alerting("a"), alerting("a"))
			h.rulers[0].opts.Drain, h.latency = true, latency
			start := time.Now()
			h.send("A")
			synctest.Wait()
			h.notifier.stop(t.Context())
			require.InDelta(t, want, time.Since(start), float64(10*time.Millisecond))
		})
	}
}

func TestFailedAlertsAreRelayed(t *testing.T) {
	for _, status := range []int{http.StatusUnauthorized, http.StatusServiceUnavailable, hang} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := startRelay(t, alerting("a"), alerting("a"), alerting("a"))
				h.respond(status, "n1>a", "n2>a")
				h.send("A", "B", "C")
				h.wait(2 * minHedgeDelay)
				require.Equal(t, relabeled("A", "B", "C"), h.alertsAt("a"))
				require.Equal(t, []string{"n1>a", "n2>a", "n3>a", "n3>a", "n3>a"}, h.takeRequests())
				h.requireCounts(3, 0)
				h.wait(degradedAfter)
				require.Equal(t, health.Degraded, h.notifier.relay.health().State)

				h.respond(0, "n1>a")
				h.wait(directRetryInterval)
				h.send("D")
				require.Equal(t, []string{"n1>a"}, h.takeRequests())
				require.Equal(t, health.Healthy, h.notifier.relay.health().State)
			})
		})
	}
}

func TestRelayAtStartupIsNoFault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startRelay(t, alerting("a"), alerting("a"))
		h.notifier.relay.startedAt = time.Now()
		h.respond(hang, "n1>a")
		for _, want := range []health.State{health.Healthy, health.Healthy, health.Degraded} {
			h.send("A")
			h.wait(directRetryInterval * 2 / 3)
			require.Equal(t, want, h.notifier.relay.health().State)
		}
	})
}

func TestRejectedAlertsAreNotRelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startRelay(t, alerting("a"), alerting("a"))
		for _, status := range []int{http.StatusBadRequest, http.StatusTooManyRequests} {
			h.respond(status, "n1>a")
			h.send("A")
		}
		require.Equal(t, []string{"n1>a", "n1>a"}, h.takeRequests())
		h.requireCounts(0, 2)
	})
}

func TestDeadAlertmanagerDoesNotAffectOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startRelay(t, alerting("a", "b"), alerting("a", "b"), alerting("a", "b"))
		h.respond(hang, "n1>a", "n2>a", "n3>a")
		h.send("A", "B")
		require.Equal(t, relabeled("A", "B"), h.alertsAt("b"))
		h.wait(time.Minute)
		require.Equal(t, relabeled("A", "B"), h.alertsAt("b"))
		h.requireCounts(2, 2)
		require.Equal(t, health.Healthy, h.notifier.relay.health().State, "all nodes share the fault")
	})
}

func TestSlowAlertmanagerGetsOneDuplicate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startRelay(t, alerting("a"), alerting("a"), alerting("a"))
		h.latency = 3 * time.Second
		h.send("A", "B", "C")
		h.wait(time.Minute)
		require.Equal(t, relabeled("A", "A", "B", "C"), h.alertsAt("a"))
		h.requireCounts(3, 0)
	})
}

func TestAlertsReachTheAlertmanagersOfPeers(t *testing.T) {
	for name, leader := range map[string]string{
		"no alerting section": alerting(), "none": alerting(""), "partial": alerting("a"), "stale": alerting("old"),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := startRelay(t, leader, alerting("a", "b"), alerting("a", "b"))
				h.respond(http.StatusUnauthorized, "n2>b")
				h.send("A", "Dropped", "B")
				require.NotContains(t, h.takeRequests(), "n1>b", "the leader sent to an address that a peer named")

				h.reload(0, alerting("a", "b"))
				h.send("C") // Before the leader's discovery has a result.
				h.wait(10 * time.Second)
				h.takeRequests()
				h.send("D")
				require.ElementsMatch(t, []string{"n1>a", "n1>b"}, h.takeRequests())
				require.Equal(t, relabeled("A", "B", "C", "D"), h.alertsAt("a"))
				require.Equal(t, relabeled("A", "B", "C", "D"), h.alertsAt("b"))
			})
		})
	}
}

// An entry without targets must not take over the queues for the Alertmanagers of peers.
func TestReloadWithEmptyEntryDoesNotDuplicateAlerts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := alerting() + "alerting: {alertmanagers: [{static_configs: []}]}"
		h := startRelay(t, leader, alerting("a"))
		for range 30 { // The notifier matches its entries in random order.
			h.reload(0, leader)
			h.send("A")
			require.Equal(t, []string{"n2>a"}, h.takeRequests())
		}
	})
}

func TestRelayIsRefused(t *testing.T) {
	twoTenants := alerting("a") + "  - {static_configs: [{targets: [a]}], http_headers: {Tenant: {values: [other]}}}\n"
	for name, c := range map[string]struct {
		peer string
		term uint64
	}{
		"deposed leader":         {peer: alerting("a"), term: 2},
		"unknown to the peer":    {peer: alerting(), term: 1},
		"URL of several entries": {peer: twoTenants, term: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := startRelay(t, alerting("a"), c.peer)
				h.cluster.update(func() { h.cluster.term = c.term })
				h.respond(http.StatusUnauthorized, "n1>a")
				h.send("A")
				require.Equal(t, []string{"n1>a"}, h.takeRequests())
				h.requireCounts(0, 1)
			})
		})
	}
}

// An island covers for idle peers, so it must use their connections, whatever their term.
func TestIslandRelays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startRelayIn(t, TermOptions{IslandMode: true}, alerting("a"), alerting("a"))
		h.cluster.update(func() { h.cluster.term = 7 })
		h.respond(http.StatusUnauthorized, "n1>a")
		h.send("A")
		require.Equal(t, []string{"n1>a", "n2>a"}, h.takeRequests())
		h.requireCounts(1, 0)
	})
}

func TestEachMachineGetsAlertsAtLocalhost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conf := alerting("localhost", "a")
		h := startRelay(t, conf, conf, conf)
		h.send("A", "Dropped")
		h.wait(time.Minute)
		require.ElementsMatch(t, []string{"n1>a", "n1>localhost", "n2>localhost"}, h.takeRequests())
		require.Equal(t, relabeled("A", "A"), h.alertsAt("localhost"))
		require.Equal(t, health.Healthy, h.notifier.relay.health().State)

		h.respond(http.StatusServiceUnavailable, "n1>localhost", "n2>localhost")
		h.send("B")
		require.ElementsMatch(t, []string{"n1>a", "n1>localhost", "n2>localhost", "n3>localhost"}, h.takeRequests(),
			"only a node on the same machine can stand in")
	})
}
