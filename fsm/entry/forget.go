// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/encoding"
)

// Forget is an entry that drops idle series from the series table. Their samples stay stored.
type Forget struct {
	// Before selects the series whose newest sample is older, in milliseconds.
	Before int64
	// Job and Metric, if not empty, restrict the entry to the series with that job or metric name.
	Job, Metric string
}

// Matches reports whether the entry selects a series, given its labels and newest timestamp.
func (f Forget) Matches(ls labels.Labels, lastT int64) bool {
	return lastT < f.Before && (f.Job == "" || ls.Get(model.JobLabel) == f.Job) &&
		(f.Metric == "" || ls.Get(model.MetricNameLabel) == f.Metric)
}

// EncodeForget returns the entry for f.
func EncodeForget(f Forget) []byte {
	return seal(AppendString(AppendString(binary.AppendVarint(newEntry(KindForget), f.Before), f.Job), f.Metric))
}

func decodeForget(p []byte) (Forget, error) {
	d := encoding.Decbuf{B: p}
	f := Forget{Before: d.Varint64(), Job: ReadString(&d), Metric: ReadString(&d)}
	return f, Done(&d)
}
