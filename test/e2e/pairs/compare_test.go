// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package pairs_test

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// vector holds the values of a query at one time, by label set.
type vector map[string]float64

// matrix holds the results of a query by time. All times are multiples of the interval.
type matrix map[int64]vector

func (m matrix) add(res *client.Result) error {
	for _, s := range res.Series {
		for _, p := range s.Points {
			seconds, err := p.T.Float64()
			if err != nil {
				return err
			}
			t := int64(math.Round(seconds * 1000))
			if m[t] == nil {
				m[t] = vector{}
			}
			if m[t][s.Labels], err = strconv.ParseFloat(p.Value, 64); err != nil {
				return err
			}
		}
	}
	return nil
}

// queryRange evaluates expr at every interval of s.
func queryRange(t *testing.T, c *client.Client, expr string, s span) matrix {
	t.Helper()
	const steps = 5000 // The API limits the steps per query.
	m := matrix{}
	for from := s.from; from <= s.to; from += steps * every {
		res, err := c.QueryRange(t.Context(), promQL(expr), from, min(from+(steps-1)*every, s.to), intervals(1))
		require.NoError(t, err)
		require.NoError(t, m.add(res))
	}
	return m
}

// answer is a result of the cluster.
type answer struct {
	node   string
	t      int64 // evaluation time
	asked  int64 // time of the request, or never for a query after the run
	values vector
}

// watch runs all comparisons on alternating nodes until ctx is done, and returns the answers by
// query. It evaluates them 1.5 intervals in the past, because a scrape and its batch take that long
// to arrive, and every second time 2 more, for slow machines. It ignores failed requests, because
// nodes are being killed.
func watch(ctx context.Context, nodes []*local.Server) map[string][]answer {
	answers := map[string][]answer{}
	for i, next := 0, 0; ; i++ {
		t := time.Now().UnixMilli() / every * every
		select {
		case <-ctx.Done():
			return answers
		case <-time.After(time.Until(time.UnixMilli(t + 5*every/2))):
		}
		t += every - int64(i%2)*2*every
		node := nodes[i%len(nodes)]
		c := node.Client()
		round, cancel := context.WithTimeout(ctx, 3*interval)
		for range comparisons {
			if round.Err() != nil {
				break
			}
			q := comparisons[next%len(comparisons)]
			next++
			asked, m := time.Now().UnixMilli(), matrix{}
			if res, err := c.At(client.Linearizable).Query(round, promQL(q.expr), t); err == nil && m.add(res) == nil {
				answers[q.expr] = append(answers[q.expr], answer{node.Name, t, asked, m[t]})
			}
		}
		cancel()
		c.Close()
	}
}

// bounds is the set of acceptable results for one series. Its zero value accepts no result at all.
type bounds struct {
	present, absent bool // whether the series may be present, and whether it may be absent
	low, high       float64
}

func (b bounds) accepts(v float64, present bool) bool {
	if !present {
		return b.absent
	}
	rounding := 1e-9 * math.Abs(v)
	return b.present && v >= b.low-rounding && v <= b.high+rounding
}

func (b bounds) String() string {
	switch {
	case !b.present:
		return "no result"
	case b.absent:
		return fmt.Sprintf("%.10g to %.10g or no result", b.low, b.high)
	}
	return fmt.Sprintf("%.10g to %.10g", b.low, b.high)
}

// judge compares the cluster's answers to one query with the reference.
type judge struct {
	comparison
	*conditions
	farm      *farm
	reference matrix // results of terms if that is set, otherwise of expr

	compared, skipped int
	findings          []string
}

// window returns the times of the reference results that bound a result at t.
func (j *judge) window(t int64) span {
	if j.rules {
		return around(t, behind+ruleSkew, ahead+ruleSkew)
	}
	return around(t, behind, ahead)
}

// bounds returns the acceptable results for a series at the time of a. ok is false if the reference
// or both replicas were disturbed, so that the right result is unknown.
func (j *judge) bounds(series string, a answer) (b bounds, ok bool) {
	window, back := j.window(a.t), lookback(j.expr)
	input := span{window.from - back*every, window.to}
	n := targetOf(series)
	sources := []int{n}
	if j.rules {
		n, sources = ruleGroup, ruleTargets
		ok = j.conditions.reference.sound(input) && j.rulesCovered(around(a.t, back+behind, 1))
		input.from -= ruleRange * every
	} else {
		ok = j.conditions.reference[n].regular(input) && j.covered(n, around(a.t, back+1, 0))
	}
	if !ok || a.asked != never && j.deliveries(n, around(a.t, timely, 0), a.asked) == 0 {
		return b, false
	}
	if j.churns && j.beginsDuring(n, around(a.t, back+1, 0)) {
		return b, false
	}
	if j.ends && slices.ContainsFunc(j.unended[n], span{a.t, a.t}.overlaps) {
		return b, false
	}
	if back > 0 && j.farm.dead(n, input) {
		// The offsets decide whether a range reaches across an outage, and has two samples.
		// They also decide whether a pod that ends right after it has a second sample.
		if j.tolerance != nil || j.churns {
			return b, false
		}
		b.absent = true
	}
	b.low, b.high = math.Inf(1), math.Inf(-1)
	for t := window.from; t <= window.to; t += every {
		if v, present := j.reference[t][series]; present {
			b.present, b.low, b.high = true, min(b.low, v), max(b.high, v)
		} else {
			b.absent = true
		}
	}
	if (b.absent || j.tolerance == nil && j.slope == 0) && j.unconfirmed(n, a) {
		for t := window.from - patience*every; t < window.from; t += every {
			if v, present := j.reference[t][series]; present && !j.negated {
				b.present, b.low, b.high = true, min(b.low, v), max(b.high, v)
			} else if !present && j.negated {
				b.absent = true
			}
		}
	}
	if j.rules && strings.Contains(series, `"pending"`) && j.mayBePendingAgain(series, a.t) {
		b.present, b.low, b.high = true, 1, 1
	}
	if j.expr == "up" && j.failedUnopposed(n, a.t) {
		b.low = 0
	}
	if j.tolerance != nil {
		d := j.tolerance(j.delay(sources, input))
		b.low, b.high = b.low-d, b.high+d
	}
	if b.absent {
		// The cluster may have a sample before the reference's first, or after its last.
		d := j.slope * ahead * interval.Seconds()
		b.low, b.high = b.low-d, b.high+d
	}
	return b, true
}

// mayBePendingAgain reports whether an alert stops firing around t, just after a replica has restarted.
// The alert is pending on that replica, which may see the end of the condition an evaluation later.
func (j *judge) mayBePendingAgain(pending string, t int64) bool {
	firing, window := strings.Replace(pending, `"pending"`, `"firing"`, 1), j.window(t)
	_, fired := j.reference[window.from][firing]
	_, fires := j.reference[window.to][firing]
	return fired && !fires && slices.ContainsFunc(slices.Concat(j.restarts[:]...), around(t, ruleRange, 0).overlaps)
}

// unconfirmed reports whether the cluster may still be waiting for a replica to confirm that a series
// of target n has ended.
func (j *judge) unconfirmed(n int, a answer) bool {
	return a.asked != never && j.deliveries(n, around(a.t, behind+patience, 0), a.asked) < 2
}

// sumBounds returns the acceptable results for the sum of the terms.
func (j *judge) sumBounds(terms []string, a answer) (sum bounds, ok bool) {
	sum.absent = true
	for _, term := range terms {
		b, ok := j.bounds(term, a)
		if !ok {
			return sum, false
		}
		if b.present {
			sum.present, sum.high = true, sum.high+b.high
		}
		if !b.absent {
			sum.absent, sum.low = false, sum.low+b.low
		}
	}
	return sum, len(terms) > 0
}

// check compares one answer with the reference.
func (j *judge) check(a answer) {
	all := vector{}
	window := j.window(a.t)
	for t := window.from - patience*every; t <= window.to; t += every {
		maps.Copy(all, j.reference[t])
	}
	if j.terms != "" {
		b, ok := j.sumBounds(append(slices.Sorted(maps.Keys(all)), j.termTargets()...), a)
		j.record("{}", a, b, ok)
		return
	}
	maps.Copy(all, a.values)
	for _, series := range slices.Sorted(maps.Keys(all)) {
		b, ok := j.bounds(series, a)
		j.record(series, a, b, ok)
	}
}

// termTargets returns an always absent term for each target of a sum. It makes the comparison
// depend on that target even if the reference has no result for it.
func (j *judge) termTargets() (terms []string) {
	for _, n := range summedTargets {
		terms = append(terms, fmt.Sprintf(`{"n":"%d"}`, n))
	}
	return terms
}

func (j *judge) record(series string, a answer, b bounds, ok bool) {
	if !ok {
		j.skipped++
		return
	}
	j.compared++
	v, present := a.values[series]
	if b.accepts(v, present) {
		return
	}
	got, when, began := "no result", "afterwards", j.farm.began.UnixMilli()
	if present {
		got = fmt.Sprintf("%.10g", v)
	}
	if a.asked != never {
		when = fmt.Sprintf("live at %.3f", float64(a.asked-began)/1000)
	}
	j.findings = append(j.findings, fmt.Sprintf("%s at %.3f, %s on %s: got %s, want %s", series, float64(a.t-began)/1000, when, a.node, got, b))
}

// compare checks the live answers, and every node's results for each interval of s, against the
// reference.
func (f *farm) compare(t *testing.T, c *conditions, reference *client.Client, nodes []*local.Server, live map[string][]answer, s span) {
	for _, q := range comparisons {
		j := judge{comparison: q, conditions: c, farm: f}
		j.reference = queryRange(t, reference, cmp.Or(q.terms, q.expr), span{j.window(s.from).from - patience*every, j.window(s.to).to})
		for _, a := range live[q.expr] {
			if s.from <= a.t && a.t <= s.to {
				j.check(a)
			}
		}
		comparedLive := j.compared
		var first matrix
		for i, node := range nodes {
			cl := node.Client()
			// The range ends late enough for the cluster to have given up on silent replicas.
			m := queryRange(t, cl.At(client.Linearizable), q.expr, span{s.from, s.to + (ahead+ruleSkew+patience)*every})
			cl.Close()
			if i == 0 {
				first = m
			}
			for at := s.from; at <= s.to; at += every {
				if i == 0 || !maps.Equal(m[at], first[at]) {
					j.check(answer{node.Name, at, never, m[at]})
				}
			}
		}
		t.Logf("%5d results compared live, %6d afterwards, %6d skipped: %s", comparedLive, j.compared-comparedLive, j.skipped, q.expr)
		report(t, q.expr, j.findings)
		// A short run may fall entirely into a stall of the machine.
		if length >= 300*interval && (comparedLive == 0 && !q.negated || j.compared < j.skipped/10) {
			t.Errorf("%s: too few results were compared because the senders missed too many scrapes; raise DEUCALION_PAIRS_INTERVAL", q.expr)
		}
	}
}

// report fails the test if there are findings, and prints some from all parts of the list.
func report(t *testing.T, subject string, findings []string) {
	t.Helper()
	if len(findings) == 0 {
		return
	}
	text := ""
	for part := range slices.Chunk(findings, 1+len(findings)/12) {
		text += "\n" + part[0]
	}
	t.Errorf("%s: %d findings, including:%s", subject, len(findings), text)
}
