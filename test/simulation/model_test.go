// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
)

// model records every write and delete, and so predicts the result of a query. Safe for concurrent
// use.
type model struct {
	mu       sync.Mutex // protects the fields below
	series   map[string]*seriesModel
	minIndex uint64 // the model cannot check results from before this log index
}

// seriesModel holds the events of one series.
type seriesModel struct {
	labels labels.Labels
	events map[int64][]*event // by sample timestamp, in log order
}

// event is the write or the deletion of one sample.
type event struct {
	*change
	v float64
}

// change is a write or delete request. It is visible from its log index on. Until it is
// acknowledged, it may or may not be visible.
type change struct {
	index   uint64 // 0 until it is acknowledged
	deletes bool
	sentAt  time.Time
}

// write records samples that are about to be sent. Their timestamps must not have a sample yet.
func (c *model) write(by *change, ls labels.Labels, samples []sample) {
	c.mu.Lock()
	defer c.mu.Unlock()
	a := c.series[ls.String()]
	if a == nil {
		a = &seriesModel{ls, map[int64][]*event{}}
		c.series[ls.String()] = a
	}
	for _, s := range samples {
		a.events[s.t] = append(a.events[s.t], &event{by, s.v})
	}
}

// remove records a delete that is about to be sent, and returns the number of samples that it
// covers.
func (c *model) remove(by *change, mint, maxt int64, ms ...*labels.Matcher) (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, a := range c.series {
		if !matches(a.labels, ms) {
			continue
		}
		for t, events := range a.events {
			if t >= mint && t <= maxt && !events[len(events)-1].deletes {
				a.events[t] = append(events, &event{by, 0})
				n++
			}
		}
	}
	return n
}

func (c *model) acknowledge(x *change, index uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	x.index = index
}

func matches(ls labels.Labels, ms []*labels.Matcher) bool {
	return !slices.ContainsFunc(ms, func(m *labels.Matcher) bool { return !m.Matches(ls.Get(m.Name)) })
}

// check verifies the query result of a node that had applied the log at least up to index. It
// describes the first error, or returns "" if the result is correct.
func (c *model) check(got map[string][]sample, index uint64, mint, maxt int64, ms ...*labels.Matcher) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if index < c.minIndex {
		return ""
	}
	for key, row := range got {
		a := c.series[key]
		if a == nil {
			return fmt.Sprintf("%s was never written", key)
		}
		for i, s := range row {
			if i > 0 && s.t <= row[i-1].t {
				return fmt.Sprintf("%s is out of order: %s follows %s", key, formatTime(s.t), formatTime(row[i-1].t))
			}
			if s.t < mint || s.t > maxt || !matches(a.labels, ms) {
				return fmt.Sprintf("%s at %s does not match the query", key, formatTime(s.t))
			}
			if len(a.events[s.t]) == 0 {
				return fmt.Sprintf("%s has %v at %s, which was never written", key, s.v, formatTime(s.t))
			}
		}
	}
	for key, a := range c.series {
		if !matches(a.labels, ms) {
			continue
		}
		row := got[key]
		have := make(map[int64]float64, len(row))
		for _, s := range row {
			have[s.t] = s.v
		}
		for t, events := range a.events {
			if t < mint || t > maxt {
				continue
			}
			v, present := have[t]
			// All events before this position are certainly visible.
			certain := slices.IndexFunc(events, func(x *event) bool { return x.index == 0 || x.index > index })
			if certain < 0 {
				certain = len(events)
			}
			possible := events[max(0, certain-1):]
			explains := func(x *event) bool { return x.deletes != present && (!present || x.v == v) }
			if certain == 0 && !present || slices.ContainsFunc(possible, explains) {
				continue
			}
			return fmt.Sprintf("%s at %s: present %t, value %v; want one of %s", key, formatTime(t), present, v, describeEvents(possible))
		}
	}
	return ""
}

func describeEvents(events []*event) (out []string) {
	for _, x := range events {
		if x.deletes {
			out = append(out, fmt.Sprintf("deleted at index %d", x.index))
		} else {
			out = append(out, fmt.Sprintf("%v at index %d", x.v, x.index))
		}
	}
	return out
}

// rollBack resets the model to got, the samples of a node at index, after all disks were rolled
// back to the time savedAt. Changes after that time may be lost, except for samples before end that
// were in the bucket at uploadedAt. A sample may also have an imported value, which had lost
// against an earlier write and is now the only one left. rollBack describes a sample that none of
// this explains, or returns "".
func (c *model) rollBack(got map[string][]sample, index uint64, savedAt, uploadedAt time.Time, end int64) (problem string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.minIndex = index
	for key, a := range c.series {
		have := map[int64]float64{}
		for _, s := range got[key] {
			have[s.t] = s.v
		}
		for t, events := range a.events {
			later := slices.IndexFunc(events, func(x *event) bool { return x.sentAt.After(savedAt) })
			if later < 0 {
				later = len(events)
			}
			possible := events[max(0, later-1):]
			v, present := have[t]
			lost := !present && (later == 0 && (t >= end || possible[0].sentAt.After(uploadedAt)) || slices.ContainsFunc(possible, func(x *event) bool { return x.deletes }))
			if !lost && !slices.ContainsFunc(possible, func(x *event) bool { return present && !x.deletes && (x.v == v || v == importedValue(t)) }) {
				problem = fmt.Sprintf("%s at %s: present %t, value %v; want one of %s", key, formatTime(t), present, v, describeEvents(possible))
			}
			if present {
				a.events[t] = []*event{{&change{index: index, sentAt: savedAt}, v}}
			} else {
				delete(a.events, t)
			}
		}
	}
	return problem
}

// expected returns the samples in [mint, end) that exist once all changes are acknowledged.
func (c *model) expected(mint, end int64) map[string][]sample {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := map[string][]sample{}
	for key, a := range c.series {
		var row []sample
		for t, events := range a.events {
			if last := events[len(events)-1]; t >= mint && t < end && !last.deletes {
				row = append(row, sample{t, last.v})
			}
		}
		if len(row) > 0 {
			slices.SortFunc(row, func(a, b sample) int { return int(a.t - b.t) })
			out[key] = row
		}
	}
	return out
}

func formatTime(t int64) string { return time.UnixMilli(t).UTC().Format("02 15:04:05.000") }
