// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/common/promslog"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

// pushStep is the interval of samples, heartbeats and rules in an outageHarness.
const pushStep = 5 * time.Second

// outageHarness runs rules on scraped and pushed series in simulated time. One state machine stands
// in for both the replicated state and an island's store.
type outageHarness struct {
	*failoverHarness
	// scraped and pushed hold the value of each series at a time in seconds.
	scraped, pushed map[string]func(now float64) float64
	senderStalled   bool
	backlog         []func()
	record          struct {
		Alive   time.Time              `json:"alive"`
		Outages []map[string]time.Time `json:"outages"`
	}
	outage bool

	mu   sync.Mutex             // Protects sent.
	sent map[string][]sentAlert // By alert name and instance.
}

// sentAlert is an alert that Alertmanager has received.
type sentAlert struct{ at, endsAt time.Time }

func constant(v float64) func(float64) float64 { return func(float64) float64 { return v } }
func perSecond(v float64) func(float64) float64 {
	return func(now float64) float64 { return v * now }
}

// inOutageHarness runs a test. Each of groups is the list of rules of one group.
func inOutageHarness(t *testing.T, groups []string, test func(*testing.T, *outageHarness)) {
	synctest.Test(t, func(t *testing.T) { test(t, newOutageHarness(t, ruleFileName(t), pushStep, groups)) })
}

// newOutageHarness starts a leader that evaluates the groups at the given interval.
func newOutageHarness(t *testing.T, file string, interval time.Duration, groups []string) *outageHarness {
	content := "groups:\n"
	for i, rules := range groups {
		content += "- {name: g" + strings.Repeat("x", i) + ", interval: " + interval.String() + ", rules: [" + rules + "]}\n"
	}
	h := &outageHarness{
		failoverHarness: newFailoverHarness(t, "groups: []"), sent: map[string][]sentAlert{},
		scraped: map[string]func(float64) float64{}, pushed: map[string]func(float64) float64{},
	}
	h.file = file
	require.NoError(t, os.WriteFile(h.file, []byte(content), 0o644))
	conf, err := config.Load("global: {scrape_interval: 5s}\nrule_files: ['"+h.file+"']\n"+
		"alerting: {alertmanagers: [{static_configs: [{targets: ['alertmanager:9093']}]}]}", promslog.NewNopLogger())
	require.NoError(t, err)
	h.leader.stop()
	_, err = h.log.Propose(t.Context(), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level}))
	require.NoError(t, err)
	h.ruler.opts.Pushes, h.ruler.opts.Transport = h.fsm, h
	h.config, err = loadConfig(conf, &url.URL{}, h.ruler.opts.Parser, h.ruler.logger)
	require.NoError(t, err)
	require.NoError(t, h.ruler.applyLoaded(h.config))
	h.startLeader()
	return h
}

// RoundTrip implements Alertmanager.
func (h *outageHarness) RoundTrip(r *http.Request) (*http.Response, error) {
	var alerts []struct {
		Labels map[string]string
		EndsAt time.Time
	}
	if err := json.NewDecoder(r.Body).Decode(&alerts); err != nil {
		return nil, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, a := range alerts {
		name := strings.TrimSpace(a.Labels["alertname"] + " " + a.Labels["instance"])
		h.sent[name] = append(h.sent[name], sentAlert{time.Now(), a.EndsAt})
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(""))}, nil
}

// paged returns the alerts that Alertmanager has ever received.
func (h *outageHarness) paged() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Sorted(maps.Keys(h.sent))
}

// firedThroughout reports whether Alertmanager has had an alert since its first notification.
func (h *outageHarness) firedThroughout(name string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := append(slices.Clone(h.sent[name]), sentAlert{at: time.Now()})
	for i := range len(all) - 1 {
		if !all[i].endsAt.After(all[i+1].at) {
			return false
		}
	}
	return len(all) > 1
}

// run lets the targets, the sender and the leader's heartbeat work for a while.
func (h *outageHarness) run(d time.Duration) {
	for range d / pushStep {
		now := time.Now()
		slot := entry.ScrapeSlot{Target: 1, By: 1, At: now.UnixMilli(), Every: pushStep.Milliseconds(), Job: "job"}
		// As with exposed timestamps, the target's record does not list these series.
		h.store(appender.WithParams(h.t.Context(), appender.Params{Claim: entry.WriteOptions{Slot: slot}}), h.scraped, now.Add(-time.Millisecond))
		pushed := maps.Clone(h.pushed)
		h.backlog = append(h.backlog, func() { h.store(h.t.Context(), pushed, now) })
		if !h.outage {
			h.heartbeat()
		}
		if !h.outage && !h.senderStalled {
			for _, send := range h.backlog {
				send()
			}
			h.backlog = nil
		}
		time.Sleep(pushStep)
	}
	synctest.Wait()
}

func (h *outageHarness) store(ctx context.Context, series map[string]func(float64) float64, at time.Time) {
	app := h.ruler.opts.Appendable.AppenderV2(ctx)
	for text, value := range series {
		ls, err := parser.NewParser(parser.Options{}).ParseMetric(text)
		require.NoError(h.t, err)
		_, err = app.Append(0, ls, 0, at.UnixMilli(), value(float64(at.UnixMilli())/1000), nil, nil, storage.AppendV2Options{})
		require.NoError(h.t, err)
	}
	require.NoError(h.t, app.Commit())
}

func (h *outageHarness) heartbeat() {
	h.record.Alive = time.Now()
	var changes kv.Changes
	kv.BindJSON[any](kv.IslandRecord).Set(&changes, h.record)
	require.NoError(h.t, h.ruler.opts.Appendable.(failingAppendable).Put(h.t.Context(), 0, changes))
}

// loseQuorum starts an island after 15 seconds, which evaluates the missed slots.
func (h *outageHarness) loseQuorum() {
	h.leader.stop()
	h.outage = true
	stalledAt := time.Now()
	h.run(15 * time.Second)
	var err error
	h.leader, err = h.ruler.newTerm(h.t.Context(), TermOptions{IslandMode: true, HasCurrentSamples: true, StalledAt: stalledAt}, h.config)
	require.NoError(h.t, err)
}

// restoreQuorum records the outage, and starts a leader.
func (h *outageHarness) restoreQuorum() {
	h.leader.stop()
	h.startLeaderAfterOutage()
}

func (h *outageHarness) startLeaderAfterOutage() {
	h.outage = false
	h.record.Outages = append(h.record.Outages, map[string]time.Time{"from": h.record.Alive, "to": time.Now()})
	h.heartbeat()
	h.startLeader()
}

// reboot stops the scrapes and the rules for a while.
func (h *outageHarness) reboot(d time.Duration) {
	h.leader.stop()
	time.Sleep(d)
	h.ruler.createdAt = time.Now()
	h.startLeaderAfterOutage()
}

// paused returns the sorted names of the paused rules.
func (h *outageHarness) paused() (names []string) {
	for rule := range (termLists{h.leader}).HeldRules() {
		names = append(names, rule.Name)
	}
	slices.Sort(names)
	return names
}

// forgetSent forgets what Alertmanager has received.
func (h *outageHarness) forgetSent() {
	h.mu.Lock()
	defer h.mu.Unlock()
	clear(h.sent)
}

// active returns the pending and firing alerts.
func (h *outageHarness) active() []string {
	return describe(slices.DeleteFunc(h.alerts(), func(a rules.Alert) bool { return a.State == rules.StateInactive }))
}

// recorded returns the values of a metric after a time, including stale markers, by series.
func (h *outageHarness) recorded(metric string, after time.Time) map[string][]float64 {
	q, err := h.fsm.Querier(after.UnixMilli()+1, time.Now().UnixMilli())
	require.NoError(h.t, err)
	defer q.Close()
	out := map[string][]float64{}
	for set := q.Select(h.t.Context(), false, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", metric)); set.Next(); {
		for it := set.At().Iterator(nil); it.Next() != 0; {
			_, v := it.At()
			instance := set.At().Labels().Get("instance")
			out[instance] = append(out[instance], v)
		}
	}
	return out
}
