// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package usage

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/grafana/regexp"
	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// Report is the data of /api/v1/status/metric_names_stats. Its times are Unix seconds, as in
// VictoriaMetrics.
type Report struct {
	// Since is nil if recording has not started on all nodes.
	Since *int64 `json:"statsCollectedSince"`
	// Total counts all metrics, and Matched those that pass the filter, regardless of its limit.
	Total   int `json:"statsCollectedRecordsTotal"`
	Matched int `json:"matchedRecordsTotal"`
	// Complete is false if uses may be missing.
	Complete    bool     `json:"complete"`
	RemoteWrite bool     `json:"remoteWrite"`
	Records     []Record `json:"records"`
	Warnings    []string `json:"warnings"`
}

// Record is the usage of one metric.
type Record struct {
	Name   string `json:"metricName"`
	Series int    `json:"seriesCount"`
	// LastUse is 0 if the metric has not been used since Report.Since, and nil if that is unknown.
	LastUse *int64 `json:"lastQueryRequestTimestamp"`
}

// Filter selects the records of a report.
type Filter struct {
	Name *regexp.Regexp // Optional.
	// NeverUsed keeps only the metrics without a use.
	NeverUsed bool
	// UnusedFor, unless it is 0, keeps only the metrics without a use in that time.
	UnusedFor time.Duration
	// Limit is the maximum number of records. 0 means no limit.
	Limit int
}

// Report lists the metrics without a use first, and otherwise by descending number of series.
func (s *Snapshot) Report(f Filter) Report {
	r := Report{Total: len(s.series), Complete: len(s.gaps) == 0, RemoteWrite: s.remoteWrite}
	if s.since != 0 {
		r.Since = new(s.since / 1000)
	}
	var used, unused []Record
	for name, series := range s.series {
		last := s.lastUses[keyOf(name)]
		switch {
		case !s.matches(f, name, last):
		case last != 0:
			used = append(used, Record{name, series, new(last / 1000)})
		case r.Complete:
			unused = append(unused, Record{name, series, new(int64)})
		default:
			unused = append(unused, Record{name, series, nil})
		}
	}
	r.Matched = len(used) + len(unused)
	r.Records = make([]Record, 0, r.Matched)
	for _, records := range [][]Record{unused, used} {
		slices.SortFunc(records, func(a, b Record) int { return cmp.Or(cmp.Compare(b.Series, a.Series), cmp.Compare(a.Name, b.Name)) })
		r.Records = append(r.Records, records...)
	}
	if f.Limit > 0 {
		r.Records = r.Records[:min(f.Limit, r.Matched)]
	}

	r.Warnings = s.gapWarnings()
	if r.Complete && s.now-f.UnusedFor.Milliseconds() < s.since {
		r.Warnings = append(r.Warnings, fmt.Sprintf("usage has been recorded only since %s, so these metrics may have been used in the last %s",
			timeutil.FormatMillis(s.since), model.Duration(f.UnusedFor)))
	}
	return r
}

func (s *Snapshot) matches(f Filter, name string, lastUse int64) bool {
	switch {
	case f.Name != nil && !f.Name.MatchString(name):
		return false
	case !f.NeverUsed && f.UnusedFor == 0:
		return true
	case len(s.gaps) > 0:
		return false
	case f.NeverUsed, lastUse == 0:
		return lastUse == 0
	}
	// A node that has crashed may have seen a later use than it committed.
	return lastUse+resolution <= s.now-f.UnusedFor.Milliseconds()
}

func (s *Snapshot) gapWarnings() []string {
	warnings := []string{}
	for _, gap := range s.gaps {
		warnings = append(warnings, "no metric is known to be unused, because "+gap)
	}
	return warnings
}
