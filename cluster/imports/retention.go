// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/internal/util/tally"
)

// Retention describes how far back the nodes keep imported samples. The replicated cutoff alone
// does not show that, because it lags behind the configuration, especially in a new cluster.
//
// Times are in milliseconds, and math.MinInt64 means no limit. Each can decrease when the retention
// is raised.
type Retention struct {
	// Cutoff is the replicated cutoff. The nodes drop older samples immediately.
	Cutoff int64
	// Agreed is the cutoff once the retention time of a majority of all voters has taken effect.
	Agreed int64
	// Expected is a cautious estimate of the next cutoff. It also considers size limits, and
	// ignores voters whose configuration is unknown.
	Expected int64
	// Known reports whether the configuration of a majority of the voters is known.
	Known bool
	// Uploads reports whether this node uploads samples older than Cutoff to object storage.
	Uploads bool
}

// Retention returns the current limits. It does not block.
func (m *Importer) Retention() Retention {
	cutoff := m.fsm.Cutoff()
	r := Retention{Cutoff: cutoff, Agreed: cutoff, Expected: cutoff, Uploads: m.uploadOld != nil}
	votes := m.cluster.CachedRetentionVotes()
	var byAge, sizes []int64
	for _, v := range votes {
		if !v.Known {
			continue
		}
		t := int64(math.MinInt64)
		age := v.Retention.Time
		if !m.fsm.Settings().Bucket {
			age = m.fsm.RetentionPolicy().Extend(age)
		}
		if age > 0 {
			t = time.Now().Add(-age).UnixMilli()
		}
		byAge, sizes = append(byAge, t), append(sizes, cmp.Or(v.Retention.Size, math.MaxInt64))
	}
	if len(byAge) == 0 {
		return r
	}
	slices.Sort(byAge)
	slices.Sort(sizes)
	newestFirst := func(a, b int64) int { return cmp.Compare(b, a) }
	if agreed, ok := (tally.Tally[int64]{Voters: len(votes), Votes: byAge}).Quantile(newestFirst); ok {
		r.Known, r.Agreed = true, max(cutoff, agreed)
	}
	r.Expected = max(cutoff, byAge[len(byAge)/2])
	if bySize, exceeded := m.fsm.Storage().CutoffForSize(sizes[(len(sizes)-1)/2]); exceeded {
		r.Expected = max(r.Expected, bySize)
	}
	return r
}
