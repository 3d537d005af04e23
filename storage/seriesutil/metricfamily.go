// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

// This file groups the series that only make sense together: the buckets, sum and count
// of a classic histogram, the quantiles, sum and count of a summary, and the states of an alert. HA
// deduplication takes all series of a family from the same replica.
//
// The state machine depends on these functions, so a change of their results needs a new log format
// level.

import (
	"math"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
)

// AlertStateLabel is the label of the ALERTS series that is "pending" or "firing".
const AlertStateLabel = "alertstate"

// FamilySuffixes are the endings of metric names that distinguish the series of a family.
var FamilySuffixes = [...]string{"_bucket", "_sum", "_count"}

// BaseName returns a metric name without its suffix.
func BaseName(name string) string {
	for _, suffix := range FamilySuffixes {
		if base, ok := strings.CutSuffix(name, suffix); ok {
			return base
		}
	}
	return name
}

// IsMemberLabel reports whether a label distinguishes the series of a family.
func IsMemberLabel(name string) bool {
	return name == model.BucketLabel || name == model.QuantileLabel || name == AlertStateLabel
}

// FamilyKey returns a hash that is equal for all series of a family. grouped is false if the series
// has neither a suffix nor a member label, and so is a family of its own.
func FamilyKey(ls labels.Labels) (key uint64, grouped bool) {
	var d xxhash.Digest
	d.Reset()
	ls.Range(func(l labels.Label) {
		switch {
		case IsMemberLabel(l.Name):
			grouped = true
			return
		case l.Name == model.MetricNameLabel:
			base := BaseName(l.Value)
			grouped = grouped || base != l.Value
			l.Value = base
		}
		for _, s := range [...]string{l.Name, "\xff", l.Value, "\xff"} {
			_, _ = d.WriteString(s) // It never fails.
		}
	})
	return d.Sum64(), grouped
}

// FamilyRole returns a hash of the part that a series plays in its family. Two series with the same
// role exclude each other: the two states of an alert, or two spellings of one bound, such as
// le="1" from Prometheus 2 and le="1.0" from Prometheus 3.
func FamilyRole(ls labels.Labels) uint64 {
	role := ls.Get(model.MetricNameLabel)
	for _, name := range [...]string{model.BucketLabel, model.QuantileLabel} {
		bound := ls.Get(name)
		if v, err := strconv.ParseFloat(bound, 64); err == nil {
			bound = strconv.FormatUint(math.Float64bits(v), 16)
		}
		role += "\xff" + bound
	}
	return xxhash.Sum64String(role)
}
