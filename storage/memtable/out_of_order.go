// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"math"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// maxReencoded is the size up to which an open chunk is encoded again to insert a sample. Without
// that, samples that arrive in reverse order would need one chunk each.
const maxReencoded = 32

// outOfOrder holds the samples that were older than the newest sample of their series on arrival.
//
// A backlog is usually in time order itself, so it is stored like in-order samples and is as
// compact. The difference is that the run starts over when time goes backwards, so its chunks may
// overlap, and maxt only applies to the open chunk.
type outOfOrder struct {
	run
	commitMaxt int64 // The newest timestamp that run.commit has added.
}

func newOutOfOrder(full []chunk) *outOfOrder {
	l := &outOfOrder{run: run{maxt: math.MinInt64}}
	if len(full) > 0 {
		l.ensureExtra().full = full
	}
	return l
}

// add stores x unless the same commit has already added its timestamp, and returns the number of
// chunks that it created.
func (l *outOfOrder) add(x Sample, commit uint32) (created int, err error) {
	if l.commit != commit || x.T > l.commitMaxt {
		l.commit, l.commitMaxt = commit, x.T
	} else if exists, err := l.has(x.T); exists || err != nil {
		return 0, err
	}
	if x.T <= l.maxt {
		if x.isPlainFloat() && l.bytes != nil && l.n < maxReencoded && partitionOf(l.maxt) <= x.T {
			return 0, l.insertFloat(x.T, x.V)
		}
		l.close()
	}
	return l.run.add(x)
}

// insertFloat encodes the open float chunk again with an additional sample, which must not be newer
// than the chunk's last.
func (l *outOfOrder) insertFloat(t int64, v float64) error {
	old, err := l.readableChunk(false).open()
	if err != nil {
		return err
	}
	l.bytes, l.n = allocBytes(cap(l.bytes)), 0
	it, inserted := old.Iterator(nil), false
	for it.Next() != chunkenc.ValNone {
		at, value := it.At()
		if !inserted && t < at {
			l.addFloat(t, v)
		}
		inserted = t <= at
		l.addFloat(at, value)
	}
	return it.Err()
}
