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
	"github.com/deucaliondb/deucalion/storage/gaps"
)

const (
	// maxGapWarnings limits the number of gaps of one kind that a reader is told about.
	maxGapWarnings = 5

	unlistedWarning         = "object storage has not been listed yet, so this result may lack older samples"
	inheritedDeletesWarning = "deletes of an earlier cluster with the same external labels hide samples in object storage; " +
		"confirm or discard them with `deucalion bucket adopt`"
)

// NewQueryable returns a queryable over local storage and the blocks in the catalog of f. store is
// nil on a node without object storage; if the cluster has a bucket, queries that need the bucket
// then fail. With exact, a block that cannot be read is an error instead of a warning. The blocks
// that the catalog leaves out are in GapSource.
func NewQueryable(f *fsm.FSM, local storage.SampleAndChunkQueryable, st *store.Store, exact bool) *store.Samples {
	oldest := func() int64 {
		t, _ := f.StartTime() // StartTime never fails.
		return t
	}
	return &store.Samples{SampleAndChunkQueryable: local, Store: st, Exact: exact, Oldest: oldest, Catalog: queriedCatalog(f, st)}
}

// queriedCatalog returns a function that reads the catalog for queries. st may be nil.
func queriedCatalog(f *fsm.FSM, st *store.Store) func() (bucket.Catalog, error) {
	reader := bucket.NewCatalogReader(f)
	return func() (bucket.Catalog, error) {
		if st == nil && !f.Settings().Bucket {
			return bucket.Catalog{}, nil
		}
		return reader.Get()
	}
}

// GapSource returns the gaps in the results of NewQueryable, with the same f and st.
func GapSource(f *fsm.FSM, st *store.Store) gaps.Source {
	catalog := queriedCatalog(f, st)
	find := func(mint, maxt int64) []gaps.Gap {
		end, needed := store.BucketRange(mint, maxt)
		if !needed {
			return nil
		}
		c, err := catalog()
		if err != nil {
			return []gaps.Gap{{Kind: gaps.Bucket, From: mint, To: end, Text: "cannot read the catalog of object storage: " + err.Error()}}
		}
		if f.Settings().Bucket && !c.Listed && len(c.Blocks) == 0 {
			oldest, _ := f.StartTime() // StartTime never fails.
			if mint < oldest {
				return []gaps.Gap{{Kind: gaps.Unlisted, From: mint, To: oldest - 1, Text: unlistedWarning}}
			}
		}
		return catalogGaps(c, mint, end)
	}
	return gaps.Source{Kinds: gaps.Bucket | gaps.Unlisted | gaps.Downsampled | gaps.Inherited, Find: find}
}

// DescribeGaps returns why queries leave out blocks in the bucket whose samples they could read,
// and whether the bucket has never been listed.
func DescribeGaps(r *bucket.CatalogReader) (excluded []string, unlisted bool, _ error) {
	c, err := r.Get()
	readable := bucket.Catalog{State: bucket.State{Gaps: withoutDownsampled(c.Gaps)}}
	return gaps.Texts(catalogGaps(readable, math.MinInt64, math.MaxInt64)), !c.Listed, err
}

// catalogGaps returns the gaps of a query for [mint, maxt] whose samples are in the bucket.
func catalogGaps(c bucket.Catalog, mint, maxt int64) (found []gaps.Gap) {
	counts := map[gaps.Kind]int{}
	for _, g := range c.Gaps {
		kind := gaps.Bucket
		if g.Downsampled {
			kind = gaps.Downsampled
		}
		if g.From <= maxt && mint < g.To && counts[kind] < maxGapWarnings {
			counts[kind]++
			found = append(found, gaps.Gap{Kind: kind, From: g.From, To: g.To - 1, Text: g.Warning()})
		}
	}
	if slices.ContainsFunc(c.InheritedMasks, func(m bucket.Mask) bool {
		return !slices.Contains(c.Review.Confirmed, m.Record) && slices.ContainsFunc(c.Blocks, func(b bucket.Block) bool {
			return b.Inherits(m) && b.Overlaps(max(mint, m.Mint), min(maxt, m.Maxt)) && m.Mint <= maxt && mint <= m.Maxt
		})
	}) {
		found = append(found, gaps.Gap{Kind: gaps.Inherited, From: mint, To: maxt, Text: inheritedDeletesWarning})
	}
	return found
}

func extraLabelsWarning(names []string) string {
	return fmt.Sprintf("blocks in object storage are not queried because they have the additional external labels %s; if these only distinguish the servers "+
		"of an HA pair, name them in --web.remote-write-receiver.replica-label, or run `deucalion bucket adopt --match`", strings.Join(names, ", "))
}
