// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"encoding/json"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// Mask is a recorded delete. It hides the matching samples of every block that was written before
// it. A mask is kept after those blocks have been rewritten, because read-only blocks are never
// rewritten, and because a superseded block can be put back into service.
type Mask struct {
	fsm.Change
	Time  int64 // When the delete was recorded, in Unix milliseconds.
	Scope Scope // The cluster's external labels at that time.
	// Record names the owner record from which the mask was inherited. An owner record is an object
	// in the bucket in which a cluster describes itself and its deletes.
	Record string
}

// storedMask is the JSON form of a Mask. It holds the selectors in the encoding of the log, which
// unlike JSON preserves any label value.
type storedMask struct {
	Index  uint64 `json:"index"`
	Time   int64  `json:"time"`
	Scope  Scope  `json:"scope,string"`
	Record string `json:"record,omitempty"`
	Delete []byte `json:"delete"`
}

// MarshalJSON implements json.Marshaler.
func (m Mask) MarshalJSON() ([]byte, error) {
	_, payload, err := entry.Open(entry.EncodeDelete(entry.Delete{Mint: m.Mint, Maxt: m.Maxt, Selectors: m.Selectors}))
	if err != nil {
		return nil, err
	}
	return json.Marshal(storedMask{m.Index, m.Time, m.Scope, m.Record, payload})
}

// UnmarshalJSON implements json.Unmarshaler.
func (m *Mask) UnmarshalJSON(text []byte) (err error) {
	var s storedMask
	if err := json.Unmarshal(text, &s); err != nil {
		return err
	}
	m.Time, m.Scope, m.Record = s.Time, s.Scope, s.Record
	m.Change, err = fsm.DecodeChange(fsm.ChangeKey(s.Index), s.Delete)
	return err
}

// Covers reports whether the mask hides everything that an earlier mask hides.
func (m Mask) Covers(earlier Mask) bool {
	same := func(a, b *labels.Matcher) bool { return a.Type == b.Type && a.Name == b.Name && a.Value == b.Value }
	return m.Index > earlier.Index && m.Scope == earlier.Scope && m.Mint <= earlier.Mint && earlier.Maxt <= m.Maxt &&
		slices.EqualFunc(m.Selectors, earlier.Selectors, func(a, b []*labels.Matcher) bool { return slices.EqualFunc(a, b, same) })
}

// Deletes is a list of deletes that a block does not reflect yet.
type Deletes []storage.Deletion

// Hidden returns the intervals within [mint, maxt] in which the deletes hide samples of the series
// ls.
func (d Deletes) Hidden(ls labels.Labels, mint, maxt int64) tombstones.Intervals {
	return storage.DeletedIntervals(d, ls, mint, maxt)
}

// CoversBlock reports whether a single delete covers every series for the entire time range of b.
// Such a block need not be read, so an operator can write off a lost block by deleting its range.
func (d Deletes) CoversBlock(b Block) bool {
	everySeries := func(ms []*labels.Matcher) bool {
		return len(ms) == 1 && ms[0].Name == model.MetricNameLabel && ms[0].Type == labels.MatchRegexp &&
			(ms[0].Value == ".+" || ms[0].Value == ".*")
	}
	return slices.ContainsFunc(d, func(x storage.Deletion) bool {
		coversRange := x.Mint <= b.MinTime && b.MaxTime-1 <= x.Maxt
		hasExceptions := len(x.Except) > 0
		return coversRange && !hasExceptions && slices.ContainsFunc(x.Selectors, everySeries)
	})
}

// Predates reports whether the block was written before the delete x and may still hold samples
// that x removes.
func (b Block) Predates(x fsm.Change) bool {
	return x.Index > max(b.Index, b.Checked) && len(x.Selectors) > 0 && b.Overlaps(x.Mint, x.Maxt)
}

// Pending returns the deletes of this cluster that a block does not reflect.
func (c Catalog) Pending(b Block) (out Deletes) {
	for _, m := range c.Masks {
		if b.Predates(m.Change) {
			out = append(out, m.Deletion)
		}
	}
	for _, x := range c.Changes {
		if b.Predates(x) {
			out = append(out, x.Deletion)
		}
	}
	return out
}

// Inherits reports whether the block may hold samples that an earlier cluster's delete removes.
func (b Block) Inherits(m Mask) bool {
	return b.Owner != Own && b.Written < m.Time && b.Overlaps(m.Mint, m.Maxt)
}

// Inherited returns the deletes of earlier clusters that a block does not reflect. These deletes
// hide samples but never cause a rewrite, because the earlier cluster may have been only a trial.
func (c Catalog) Inherited(b Block) (out Deletes) {
	for _, m := range c.InheritedMasks {
		if b.Inherits(m) {
			out = append(out, m.Deletion)
		}
	}
	return out
}

// Hiding returns everything that hides samples of a block from queries: pending and inherited
// deletes, and the retention policy.
func (c Catalog) Hiding(b Block) Deletes {
	purged := b.RuleStamp
	if b.RuleMatch {
		purged = 0
	}
	return slices.Concat(c.Pending(b), c.Inherited(b), c.Expiry.Pending(b.MinTime, b.MaxTime, purged))
}

// NeedsRewrite reports whether a block is known to have deleted samples, or series that a retention
// rule has expired for its whole time range.
func (c Catalog) NeedsRewrite(b Block) bool {
	if !b.RuleMatch {
		return b.Masked
	}
	_, stamp := c.Expiry.Due(b.MaxTime)
	return b.Masked || stamp == b.RuleStamp
}

// NewestDelete returns the log index of the newest recorded delete, or 0.
func (c Catalog) NewestDelete() (index uint64) {
	if len(c.Masks) > 0 {
		index = c.Masks[len(c.Masks)-1].Index
	}
	for _, x := range c.Changes {
		if len(x.Selectors) > 0 {
			index = max(index, x.Index)
		}
	}
	return index
}
