// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

import (
	"hash/maphash"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
)

// Hashed is a label set with all that a table needs to find or add its series. Reading the labels is
// a large part of the cost of a new series, so the apply goroutine does it only once.
type Hashed struct {
	Labels    labels.Labels
	keySum    uint64
	tenant    TenantID
	keyLen    uint32
	numLabels uint32
}

// HashLabels returns the Hashed for ls.
func (t *Table) HashLabels(ls labels.Labels) Hashed {
	var buf [512]byte
	var job, metric string
	h, key := Hashed{Labels: ls}, buf[:0]
	ls.Range(func(l labels.Label) {
		key = AppendKey(key, l.Name, l.Value)
		h.numLabels++
		switch l.Name {
		case model.JobLabel:
			job = l.Value
		case model.MetricNameLabel:
			metric = l.Value
		}
	})
	h.keyLen, h.keySum, h.tenant = uint32(len(key)), maphash.Bytes(t.sums.Seed, key), t.tenantID(job, metric)
	return h
}

// ByHashed is like ByLabels, but must be called from the apply goroutine. It takes no lock, so the CPU
// can overlap the cache misses of consecutive calls.
func (t *Table) ByHashed(h Hashed) *Series {
	return t.byHash.find(t.byHash.class(h.keySum), func(own labels.Labels) bool { return labels.Equal(own, h.Labels) })
}
