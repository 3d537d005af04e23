// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	prommodel "github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/model/textparse"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/util/teststorage"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"sigs.k8s.io/yaml"
)

// inhibition is an entry of Alertmanager's inhibit_rules.
type inhibition struct {
	source, target labels.Selector
	equal          []string
}

func parseInhibitions(t *testing.T, text string) (out []inhibition) {
	t.Helper()
	var file map[string][]map[string][]string
	require.NoError(t, yaml.Unmarshal([]byte(text), &file))
	selector := func(matchers []string) labels.Selector {
		s, err := parser.NewParser(parser.Options{}).ParseMetricSelector("{" + strings.Join(matchers, ",") + "}")
		require.NoError(t, err)
		return s
	}
	for _, r := range file["inhibit_rules"] {
		out = append(out, inhibition{selector(r["source_matchers"]), selector(r["target_matchers"]), r["equal"]})
	}
	return out
}

func (i inhibition) mutes(source, target labels.Labels) bool {
	differs := slices.ContainsFunc(i.equal, func(name string) bool { return source.Get(name) != target.Get(name) })
	return !differs && i.source.Matches(source) && i.target.Matches(target)
}

// inhibitingReceiver models an Alertmanager that expires and inhibits alerts. It has no group_wait,
// so a cause must arrive before its symptoms.
type inhibitingReceiver struct {
	inhibitions []inhibition

	mu       sync.Mutex // protects the fields below
	active   map[string]expiringAlert
	notified map[string]bool
	received []string // such as "warning NodeDown n1"; an alert that returns is listed again
}

type expiringAlert struct {
	Labels labels.Labels
	EndsAt time.Time
}

func newInhibitingReceiver(inhibitions []inhibition) *inhibitingReceiver {
	return &inhibitingReceiver{inhibitions: inhibitions, active: map[string]expiringAlert{}, notified: map[string]bool{}}
}

func (r *inhibitingReceiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	var alerts []expiringAlert
	if err := json.NewDecoder(req.Body).Decode(&alerts); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	r.put(alerts)
}

func (r *inhibitingReceiver) put(alerts []expiringAlert) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, a := range alerts {
		r.active[a.Labels.String()] = a
	}
}

// flush notifies of the shipped alerts that are new and not muted.
func (r *inhibitingReceiver) flush() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, a := range r.active {
		if !a.EndsAt.After(time.Now()) {
			delete(r.active, key)
			delete(r.notified, key)
		}
	}
	for key, a := range r.active {
		name, shipped := strings.CutPrefix(a.Labels.Get("alertname"), "Deucalion")
		if !shipped || r.notified[key] || r.mutedLocked(a.Labels) {
			continue
		}
		r.notified[key] = true
		line := fmt.Sprintln(a.Labels.Get("severity"), name, a.Labels.Get("instance"), a.Labels.Get("reason"))
		r.received = append(r.received, strings.TrimSpace(line))
	}
}

func (r *inhibitingReceiver) mutedLocked(target labels.Labels) bool {
	for _, source := range r.active {
		if slices.ContainsFunc(r.inhibitions, func(i inhibition) bool { return i.mutes(source.Labels, target) }) {
			return true
		}
	}
	return false
}

// monitorFromOutside acts as a separate Prometheus with the given rule file, until ctx is canceled.
func (w *world) monitorFromOutside(ctx context.Context, ruleFile string, receiver *inhibitingReceiver) {
	parse := parser.NewParser(parser.Options{})
	groups, errs := rulefmt.Parse([]byte(ruleFile), false, prommodel.UTF8Validation, parse, w.logger)
	assert.Empty(w, errs)
	var alerts []*rules.AlertingRule
	for _, group := range groups.Groups {
		for _, r := range group.Rules {
			expr, err := parse.ParseExpr(r.Expr)
			assert.NoError(w, err)
			alerts = append(alerts, rules.NewAlertingRule(r.Alert, expr, time.Duration(r.For), time.Duration(r.KeepFiringFor),
				labels.FromMap(r.Labels), labels.EmptyLabels(), labels.EmptyLabels(), "", true, w.logger))
		}
	}
	db := teststorage.New(w.T)
	query := rules.EngineQueryFunc(newEngine(parse), db)
	client := &http.Client{Transport: (&process{host: w.net.Host(outsideHost, "10.0.9.1")}).transport(), Timeout: 3 * time.Second}
	previous := map[labels.Labels]float64{}
	for now := time.Now(); ctx.Err() == nil; now = time.Now() {
		current := map[labels.Labels]float64{}
		for _, m := range w.machines {
			maps.Copy(current, m.scrapeOwnMetrics(ctx, client))
		}
		for ls := range previous {
			previous[ls] = math.Float64frombits(value.StaleNaN)
		}
		maps.Copy(previous, current)
		app := db.Appender(w.Context())
		for ls, v := range previous {
			_, err := app.Append(0, ls, now.UnixMilli(), v)
			assert.NoError(w, err)
		}
		assert.NoError(w, app.Commit())
		previous = current

		var firing []expiringAlert
		for _, rule := range alerts {
			_, err := rule.Eval(w.Context(), 0, now, query, &url.URL{}, 0)
			assert.NoError(w, err, rule.Name())
			for _, a := range rule.ActiveAlerts() {
				if a.State == rules.StateFiring {
					firing = append(firing, expiringAlert{a.Labels, now.Add(2 * shippedInterval)})
				}
			}
		}
		receiver.put(firing)
		pause(ctx, time.Until(now.Add(shippedInterval)))
	}
}

// scrapeOwnMetrics returns the samples of one scrape of the node, including up.
func (m *machine) scrapeOwnMetrics(ctx context.Context, client *http.Client) map[labels.Labels]float64 {
	up := labels.FromStrings("__name__", "up", "job", "deucalion", "instance", m.id)
	samples := map[labels.Labels]float64{up: 0}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.ip+":9090/metrics", nil)
	assert.NoError(m.w, err)
	resp, err := client.Do(req)
	if err != nil {
		return samples
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return samples
	}
	samples[up] = 1
	p := textparse.NewPromParser(body, labels.NewSymbolTable(), false)
	for {
		entry, err := p.Next()
		if err != nil {
			assert.ErrorIs(m.w, err, io.EOF)
			return samples
		}
		if entry == textparse.EntrySeries {
			var ls labels.Labels
			p.Labels(&ls)
			_, _, v := p.Series()
			samples[labels.NewBuilder(ls).Set("job", "deucalion").Set("instance", m.id).Labels()] = v
		}
	}
}
