// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// diffWindow is the time range, in milliseconds, that the target exports at once for a comparison.
const diffWindow = 6 * 60 * 60 * 1000

// difference counts the samples of the source that the target lacks, or has with another value.
type difference struct {
	missing, changed uint64
	example          string
}

// export downloads what the target serves from its nodes and its bucket to dir, and hashes it.
func (t *restoreTarget) export(ctx context.Context, p client.Partition, dir string) (found bool, d fsm.DigestRange, err error) {
	d.TimeRange = entry.TimeRange{Mint: p.Start, Maxt: p.End - 1}
	found, err = t.node.download(ctx, dir, func() (bool, error) { return client.FetchServed(ctx, t.node.api, p, t.state.Index, dir) })
	if err == nil && found {
		d, err = digestOf(ctx, []string{dir}, d.TimeRange)
	}
	return found, d, err
}

// diff compares a block from the time mint on, sample by sample, with what the target serves, and adds
// the result to d. Samples outside the target's retention do not count. If the target has all other
// samples, diff sets b.proofs.
func (t *restoreTarget) diff(ctx context.Context, b *stagedBlock, mint int64, d *difference) error {
	dir := b.dir + ".served"
	defer os.RemoveAll(dir)
	before := *d
	var proofs []proof
	for from := max(b.mint, mint); from <= b.maxt; from += diffWindow {
		p := client.Partition{Start: from, End: min(from+diffWindow, b.maxt+1)}
		found, served, err := t.export(ctx, p, dir)
		if err != nil {
			return err
		}
		proofs = append(proofs, proof{DigestRange: served, Exported: true})
		// The cutoffs must be at least as recent as the export.
		if err := t.refresh(ctx); err != nil {
			return err
		}
		err = withQuerier(b.dir, p.Start, p.End-1, func(want storage.Querier) error {
			compare := func(have storage.Querier) error {
				return d.addAll(ctx, want, have, t.cutoff(), t.state.RetentionPolicy)
			}
			if !found {
				return compare(storage.NoopQuerier())
			}
			return withQuerier(dir, p.Start, p.End-1, compare)
		})
		if err != nil {
			return err
		}
	}
	if *d == before {
		b.proofs = proofs
	}
	return nil
}

// addAll compares the samples that neither the cutoff nor the policy expires.
func (d *difference) addAll(ctx context.Context, source, target storage.Querier, cutoff int64, policy expiry.Policy) error {
	want, have := source.Select(ctx, true, nil, everySeries), target.Select(ctx, true, nil, everySeries)
	more := have.Next()
	for want.Next() && ctx.Err() == nil {
		progress.Tick(ctx)
		ls, samples := want.At().Labels(), chunkenc.NewNopIterator()
		for more && labels.Compare(have.At().Labels(), ls) < 0 {
			more = have.Next()
		}
		if more && labels.Equal(have.At().Labels(), ls) {
			samples = have.At().Iterator(nil)
		}
		if err := d.add(want.At(), samples, max(cutoff, policy.Cutoff(ls))); err != nil {
			return err
		}
	}
	return errors.Join(want.Err(), have.Err(), ctx.Err())
}

// add compares the samples of one series from the time cutoff on.
func (d *difference) add(s storage.Series, have chunkenc.Iterator, cutoff int64) error {
	want, haveType := s.Iterator(nil), have.Next()
	for wantType := want.Next(); wantType != chunkenc.ValNone; wantType = want.Next() {
		t := want.AtT()
		for haveType != chunkenc.ValNone && have.AtT() < t {
			haveType = have.Next()
		}
		switch {
		case t < cutoff:
			continue
		case haveType == chunkenc.ValNone || have.AtT() != t:
			d.missing++
		case !sameValue(want, have, wantType, haveType):
			d.changed++
		default:
			continue
		}
		if d.example == "" {
			d.example = fmt.Sprintf("%s at %s", s.Labels(), timeutil.FormatMillis(t))
		}
	}
	return errors.Join(want.Err(), have.Err())
}

func sameValue(a, b chunkenc.Iterator, aType, bType chunkenc.ValueType) bool {
	if aType != bType { // The type of a stale marker depends on the chunk that holds it.
		return isStale(a, aType) && isStale(b, bType)
	}
	if aType == chunkenc.ValFloat {
		_, x := a.At()
		_, y := b.At()
		return math.Float64bits(x) == math.Float64bits(y)
	}
	// The empty buckets of a histogram depend on the other samples in its chunk.
	_, x := a.AtFloatHistogram(nil)
	_, y := b.AtFloatHistogram(nil)
	return x.Equals(y) || x.Copy().Compact(0).Equals(y.Copy().Compact(0))
}

func isStale(it chunkenc.Iterator, t chunkenc.ValueType) bool {
	if t == chunkenc.ValFloat {
		_, v := it.At()
		return value.IsStaleNaN(v)
	}
	_, h := it.AtFloatHistogram(nil)
	return value.IsStaleNaN(h.Sum)
}
