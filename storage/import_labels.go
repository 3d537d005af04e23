// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"fmt"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/storage/blockfile"
)

// checkLabelSizes returns an error if the labels of a series in a foreign block exceed
// MaxLabelBytes. Older Prometheus servers, and those built with other tags, can store labels that
// make the labels package panic in this binary.
func checkLabelSizes(b *blockfile.Block) error {
	ir, err := b.Index()
	if err != nil {
		return err
	}
	defer ir.Close()
	k, v := index.AllPostingsKey()
	p, err := ir.Postings(context.Background(), k, v)
	if err != nil {
		return err
	}
	var sb labels.ScratchBuilder
	var chunks []chunks.Meta
	for p.Next() {
		if err := ir.Series(p.At(), &sb, &chunks); err != nil {
			return err
		}
		if !withinLabelLimit(&sb) {
			return fmt.Errorf("labels of a series of the metric %q are too long: more than %d bytes", metricName(ir, p.At()), MaxLabelBytes)
		}
	}
	return p.Err()
}

// withinLabelLimit reports whether the labels in sb fit in MaxLabelBytes. It recovers from the
// panic that building an oversized label set causes.
func withinLabelLimit(sb *labels.ScratchBuilder) (ok bool) {
	defer func() {
		if recover() != nil {
			ok = false
		}
	}()
	ls := sb.Labels()
	return ls.ByteSize() <= MaxLabelBytes
}

// metricName returns the metric name of a series, truncated to 512 bytes, without building its
// label set.
func metricName(ir tsdb.IndexReader, ref storage.SeriesRef) string {
	names, _ := ir.SortedLabelValues(context.Background(), model.MetricNameLabel, nil)
	for _, name := range names {
		p, err := ir.Postings(context.Background(), model.MetricNameLabel, name)
		if err == nil && p.Seek(ref) && p.At() == ref {
			return name[:min(len(name), 512)]
		}
	}
	return ""
}
