// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/store"
)

// maxGapWarnings limits the number of warnings about individual blocks in one query result.
const maxGapWarnings = 5

// NewQueryable returns a queryable over local storage and the blocks in the catalog of f. store is
// nil on a node without object storage; if the cluster has a bucket, queries that need the bucket
// then fail. With exact, an incomplete result is an error instead of a warning.
func NewQueryable(f *fsm.FSM, local storage.SampleAndChunkQueryable, st *store.Store, exact bool) *store.Samples {
	reader := bucket.NewCatalogReader(f)
	oldest := func() int64 {
		t, _ := f.StartTime() // StartTime never fails.
		return t
	}
	return &store.Samples{
		SampleAndChunkQueryable: local, Store: st, Exact: exact, Oldest: oldest,
		Catalog: func() (bucket.Catalog, error) {
			if st == nil && !f.Settings().Bucket {
				return bucket.Catalog{}, nil
			}
			return reader.Get()
		},
		Warnings: func(c bucket.Catalog, mint, maxt int64) []string {
			if f.Settings().Bucket && !c.Listed && len(c.Blocks) == 0 && mint < oldest() {
				return []string{"object storage has not been listed yet, so this result may lack older samples"}
			}
			if exact { // Inherited deletes hide samples on purpose, which must not fail a read.
				c.InheritedMasks = nil
			}
			return warnings(c, mint, maxt)
		},
	}
}

// IgnoreDownsampled makes s treat a time range that has only downsampled blocks as empty. It is for
// readers that prepare a change of the samples, because the cluster never changes those blocks.
func IgnoreDownsampled(s *store.Samples) {
	all := s.Warnings
	s.Warnings = func(c bucket.Catalog, mint, maxt int64) []string {
		c.Gaps = withoutDownsampled(c.Gaps)
		return all(c, mint, maxt)
	}
}

// DescribeGaps returns why queries leave out blocks in the bucket whose samples they could read,
// and whether the bucket has never been listed.
func DescribeGaps(r *bucket.CatalogReader) (excluded []string, unlisted bool, _ error) {
	c, err := r.Get()
	gaps := bucket.Catalog{State: bucket.State{Gaps: withoutDownsampled(c.Gaps)}}
	return warnings(gaps, math.MinInt64, math.MaxInt64), !c.Listed, err
}

// warnings returns the reasons why a query for [mint, maxt] may lack samples that are in the
// bucket.
func warnings(c bucket.Catalog, mint, maxt int64) (out []string) {
	for _, g := range c.Gaps {
		if g.From <= maxt && mint < g.To && len(out) < maxGapWarnings {
			out = append(out, g.Warning())
		}
	}
	if slices.ContainsFunc(c.InheritedMasks, func(m bucket.Mask) bool {
		return !slices.Contains(c.Review.Confirmed, m.Record) && slices.ContainsFunc(c.Blocks, func(b bucket.Block) bool {
			return b.Inherits(m) && b.Overlaps(max(mint, m.Mint), min(maxt, m.Maxt)) && m.Mint <= maxt && mint <= m.Maxt
		})
	}) {
		out = append(out, "deletes of an earlier cluster with the same external labels hide samples in object storage; confirm or discard them with `deucalion bucket adopt`")
	}
	return out
}

func extraLabelsWarning(names []string) string {
	return fmt.Sprintf("blocks in object storage are not queried because they have the additional external labels %s; if these only distinguish the servers "+
		"of an HA pair, name them in --web.remote-write-receiver.replica-label, or run `deucalion bucket adopt --match`", strings.Join(names, ", "))
}
