// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// trend is what the name and the stored values of a series say about its next value.
type trend struct {
	sinceFall uint8 // Number of stored samples since the value last fell, up to monotoneSamples.
	rises     uint8 // Number of increases since the value last fell, up to monotoneRises.
	kind      kind
}

// kind is what the labels of a series say about its values.
type kind uint8

const (
	plainKind    kind = iota
	upKind            // 0 means that the replica cannot reach the target.
	pendingKind       // An alert that does not fire yet.
	recordedKind      // The result of a recording rule, by the naming convention.
	counterKind
)

// A series that is not named like a counter is considered monotone after monotoneRises increases,
// unless it has fallen within the last monotoneSamples samples.
const (
	monotoneSamples = 20
	monotoneRises   = 3
)

func newTrend(ls labels.Labels) trend {
	t := trend{sinceFall: monotoneSamples}
	switch name := ls.Get(model.MetricNameLabel); {
	case name == "up":
		t.kind = upKind
	case ls.Get(seriesutil.AlertStateLabel) == "pending":
		t.kind = pendingKind
	case strings.Contains(name, ":"):
		t.kind = recordedKind
	case strings.HasSuffix(name, "_total"), strings.HasSuffix(name, "_bucket"):
		t.kind = counterKind
	}
	return t
}

// isMonotone reports whether the series looks like a counter.
func (t *trend) isMonotone() bool {
	return t.kind == counterKind || t.rises == monotoneRises && t.sinceFall == monotoneSamples
}

// follow records that v was stored after last.
func (t *trend) follow(last, v float64) {
	t.sinceFall = min(t.sinceFall+1, monotoneSamples)
	switch {
	case v < last/2 && t.isMonotone(): // A counter reset.
	case v < last:
		t.sinceFall, t.rises = 0, 0
	case v > last:
		t.rises = min(t.rises+1, monotoneRises)
	}
}

// qualityOf returns the quality of a value that is not a stale marker, given the last stored one.
func (t *trend) qualityOf(last, v float64, aligned bool) quality {
	switch {
	case t.kind == upKind && v == 0:
		return down
	// Recorded values are only compared if the replicas evaluate at the same times. Otherwise the
	// preference for the higher one would bias a noisy series.
	case t.kind == pendingKind, t.kind == recordedKind && aligned && t.dropsSharply(last, v):
		return degraded
	}
	return healthy
}

// dropsSharply reports whether v is too far below the stored value to be explained by the offset
// between two replicas. A sum of counters falls only a little when a replica loses one target.
func (t *trend) dropsSharply(last, v float64) bool {
	return last > 0 && (v < last/2 || t.isMonotone() && v < last*0.99)
}
