// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package usage

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/grafana/regexp"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/internal/kv"
	"github.com/deucaliondb/deucalion/internal/query/admission"
)

const (
	gatherTimeout = 5 * time.Second
	// reportBytesPerMetric is the memory needed to list, sort and encode one metric.
	reportBytesPerMetric = 512
)

// NodeUsage is one node's part of a report. It passes between nodes.
type NodeUsage struct {
	LastUses    map[string]int64 `json:"last_uses"`
	RemoteWrite bool             `json:"remote_write"`
}

// templateWord matches the possible metric names in a template.
var templateWord = regexp.MustCompile(`[\pL_:][\pL\d_:.]*`)

// Recent returns the recent uses on this node. It adds the words in those templates of alerts that
// call query, because such a query runs only while its alert is active. Rules that await their first
// evaluation count as uses too.
func (t *Tracker) Recent(ctx context.Context, loaded []rules.Rule) (map[string]int64, error) {
	var alerts []*rules.AlertingRule
	for _, rule := range loaded {
		if rule.GetEvaluationTimestamp().IsZero() {
			at := t.opts.Now()
			t.recordQuery(&parser.EvalStmt{Expr: rule.Query(), Start: at, End: at, LookbackDelta: time.Hour}, nil)
		}
		if alert, ok := rule.(*rules.AlertingRule); ok {
			alerts = append(alerts, alert)
		}
	}
	if err := t.resolve(ctx, true); err != nil {
		return nil, err
	}
	uses, now := t.copyRecent(func(*use) bool { return true }), t.now()
	addTemplate := func(l labels.Label) {
		if strings.Contains(l.Value, "{{") && strings.Contains(l.Value, "query") {
			for _, word := range templateWord.FindAllString(l.Value, -1) {
				uses[keyOf(word)] = now
			}
		}
	}
	for _, alert := range alerts {
		alert.Labels().Range(addTemplate)
		alert.Annotations().Range(addTemplate)
	}
	return uses, nil
}

// Snapshot is the usage of the whole cluster at one time.
type Snapshot struct {
	now         int64
	since       int64 // 0 if recording has not started
	series      map[string]int
	lastUses    map[string]int64
	remoteWrite bool
	gaps        []string // the reasons why uses may be missing
}

// Gather returns the usage of the cluster. It calls ask concurrently for each member, including
// this node and the members that are down.
func (t *Tracker) Gather(ctx context.Context, ask func(ctx context.Context, node string) (NodeUsage, error)) (*Snapshot, error) {
	s := &Snapshot{lastUses: map[string]int64{}}
	t.addRecent(ctx, s, ask)
	t.addCommitted(s)

	s.series = t.opts.State.SeriesByMetric()
	stored, err := t.metricNames(ctx, math.MinInt64, nil)
	if err != nil {
		return nil, err
	}
	for _, name := range stored {
		if _, ok := s.series[name]; !ok {
			s.series[name] = 0
		}
	}
	return s, admission.Reserve(ctx, reportBytesPerMetric*int64(len(s.series)))
}

func (t *Tracker) addRecent(ctx context.Context, s *Snapshot, ask func(context.Context, string) (NodeUsage, error)) {
	ctx, cancel := context.WithTimeout(ctx, gatherTimeout)
	defer cancel()
	ids := slices.Sorted(slices.Values(t.opts.Cluster.Servers()))
	nodes, errs := make([]NodeUsage, len(ids)), make([]error, len(ids))
	var all sync.WaitGroup
	for i, id := range ids {
		all.Go(func() { nodes[i], errs[i] = ask(ctx, id) })
	}
	if err := t.catchUp(ctx); err != nil {
		s.gaps = append(s.gaps, fmt.Sprintf("this node may be behind the leader (%v)", err))
	}
	all.Wait()
	for i, node := range nodes {
		if errs[i] != nil {
			s.gaps = append(s.gaps, fmt.Sprintf("node %s did not report its usage; it may be down or run version 0.4 or older (%v)", ids[i], errs[i]))
		}
		s.remoteWrite = s.remoteWrite || node.RemoteWrite
		for key, at := range node.LastUses {
			s.lastUses[key] = max(s.lastUses[key], at)
		}
	}
}

func (t *Tracker) addCommitted(s *Snapshot) {
	s.now = t.now()
	for _, u := range kv.MetricUses.List(t.opts.State) {
		if u.Err != nil {
			u.Value = s.now
		}
		s.lastUses[u.ID] = max(s.lastUses[u.ID], u.Value)
	}
	since, started, err := kv.UsageSince.Get(t.opts.State)
	if !started || err != nil {
		s.gaps = append(s.gaps, "recording starts only once all nodes are up and run a version after 0.4")
		return
	}
	discardedUntil := s.lastUses[discardedKey] + resolution
	if discardedUntil > s.now {
		s.gaps = append(s.gaps, "reads in the last hour had more metric names or selectors than can be recorded")
	}
	s.since = min(max(since, discardedUntil), s.now)
}
