// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import "time"

// Retention describes how far back the nodes keep imported samples. The replicated cutoff alone
// does not show that, because it lags behind the configuration, especially in a new cluster.
//
// Times are in milliseconds, and math.MinInt64 means no limit. Each can decrease when the retention
// is raised.
type Retention struct {
	// Cutoff is the replicated cutoff. The nodes drop older samples immediately.
	Cutoff int64
	// Agreed is the cutoff once the replicated retention time has taken effect.
	Agreed int64
	// Expected is a cautious estimate of the next cutoff. It also considers the size limit and, unless
	// Known is set, this node's own retention time.
	Expected int64
	// Known reports whether the leader has replicated the retention time.
	Known bool
	// Uploads reports whether this node uploads samples older than Cutoff to object storage.
	Uploads bool
}

// Retention returns the current limits. It does not block.
func (m *Importer) Retention() Retention {
	cutoff := m.fsm.Cutoff()
	r := Retention{Cutoff: cutoff, Agreed: cutoff, Expected: cutoff, Uploads: m.uploadOld != nil}
	r.Known = m.fsm.RetentionState().Times.Known()
	age, size := m.cluster.Settings.RetentionLimits()
	if age > 0 {
		r.Expected = max(cutoff, time.Now().Add(-age).UnixMilli())
	}
	if r.Known {
		r.Agreed = r.Expected
	}
	bySize, exceeded := m.fsm.Storage().CutoffForSize(size)
	if size > 0 && exceeded {
		r.Expected = max(r.Expected, bySize)
	}
	return r
}
