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

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage/readbudget"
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

// Recent returns the recent uses on this node. It adds the queries in the templates of alerts, which
// run only while their alert is active, and the rules that await their first evaluation.
func (t *Tracker) Recent(ctx context.Context, loaded []rules.Rule) (map[string]int64, error) {
	now := t.opts.Now()
	record := func(expr parser.Expr) {
		t.recordQuery(&parser.EvalStmt{Expr: expr, Start: now, End: now, LookbackDelta: time.Hour}, nil, true)
	}
	templates := map[string]bool{}
	addTemplate := func(l labels.Label) {
		if strings.Contains(l.Value, "{{") && strings.Contains(l.Value, "query") {
			templates[l.Value] = true
		}
	}
	for _, rule := range loaded {
		if rule.GetEvaluationTimestamp().IsZero() {
			record(rule.Query())
		}
		if alert, ok := rule.(*rules.AlertingRule); ok {
			alert.Labels().Range(addTemplate)
			alert.Annotations().Range(addTemplate)
		}
	}
	for text := range templates {
		for _, expr := range templateQueries(text) {
			record(expr)
		}
	}
	if err := t.resolve(ctx, true); err != nil {
		return nil, err
	}
	uses := t.copyRecent(func(*use) bool { return true })
	// Every word counts too, because templateQueries cannot follow all ways to build a query.
	for text := range templates {
		for _, word := range templateWord.FindAllString(text, -1) {
			uses[keyOf(word)] = now.UnixMilli()
		}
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
	return s, readbudget.Reserve(ctx, reportBytesPerMetric*int64(len(s.series)))
}

func (t *Tracker) addRecent(ctx context.Context, s *Snapshot, ask func(context.Context, string) (NodeUsage, error)) {
	ctx, cancel := context.WithTimeout(ctx, gatherTimeout)
	defer cancel()
	ids := slices.Sorted(slices.Values(t.opts.Roster.Servers()))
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
			s.gaps = append(s.gaps, fmt.Sprintf("node %s did not report its usage; it may be down (%v)", ids[i], errs[i]))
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
		s.gaps = append(s.gaps, "the leader has not started the recording yet")
		return
	}
	discardedUntil := s.lastUses[discardedKey] + resolution
	if discardedUntil > s.now {
		s.gaps = append(s.gaps, "reads in the last hour had more metric names or selectors than can be recorded")
	}
	s.since = min(max(since, discardedUntil), s.now)
}
