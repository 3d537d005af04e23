// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ship

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/storage/plan"
)

const (
	// positionKey holds the end of the last uploaded range, in milliseconds.
	positionKey = "ship/until"
	// barrierKey never has a value.
	barrierKey = "ship/barrier"
)

// Until returns the upload position: the end of the last uploaded time range in Unix milliseconds,
// or 0 before the first upload.
func Until(f *fsm.FSM) int64 {
	// An undecodable position counts as 0, so that no range is considered uploaded.
	until, _ := strconv.ParseInt(string(f.Value(positionKey)), 10, 64)
	return until
}

// NotUploaded returns the oldest time whose local samples are not recorded as uploaded, or
// math.MaxInt64 if the cluster has no bucket. configured reports whether this node has a bucket. It
// only matters before entry.LevelOwnership, from which on the majority's setting is replicated.
func NotUploaded(f *fsm.FSM, configured bool) int64 {
	if s := f.Settings(); !s.Bucket && (s.MinVersion >= entry.LevelOwnership || !configured) {
		return math.MaxInt64
	}
	c, err := catalog.Of(f)
	if err != nil || c.Created == 0 { // An earlier version may have skipped ranges.
		return math.MinInt64
	}
	return min(Until(f), c.Needed())
}

// edit is a change to the catalog that is committed as one log entry.
type edit struct {
	base   catalog.Catalog
	blocks []catalog.Block // Both queried and retired blocks.
	state  catalog.State
	until  int64
	// Writes to keys other than the block lists, the state and the upload position.
	changes map[string][]byte
}

func newEdit(c catalog.Catalog, until int64) *edit {
	return &edit{base: c, blocks: slices.Concat(c.Blocks, c.Retired), state: c.State, until: until, changes: map[string][]byte{}}
}

// block returns a pointer through which a block can be modified, or nil if there is no such block.
func (e *edit) block(id ulid.ULID) *catalog.Block {
	if i := slices.IndexFunc(e.blocks, func(b catalog.Block) bool { return b.ULID == id }); i >= 0 {
		return &e.blocks[i]
	}
	return nil
}

func (e *edit) remove(id ulid.ULID) {
	e.blocks = slices.DeleteFunc(e.blocks, func(b catalog.Block) bool { return b.ULID == id })
}

// replace retires the old blocks in favor of b, which is nil if all of their samples were deleted.
func (e *edit) replace(old []catalog.Block, b *catalog.Block) {
	for _, x := range old {
		if retired := e.block(x.ULID); retired != nil && b == nil {
			retired.Proof = catalog.Deleted
		} else if retired != nil {
			retired.Proof, retired.Successor = catalog.Superseded, b.ULID
		}
	}
	if b != nil {
		e.remove(b.ULID)
		e.blocks = append(e.blocks, *b)
		e.changes[catalog.Uploading+b.ULID.String()] = nil
	}
}

// markDirty schedules the local samples in [mint, maxt] to be uploaded again.
func (e *edit) markDirty(mint, maxt int64) {
	if mint, maxt = max(mint, e.base.Cutoff), min(maxt, e.until-1); mint <= maxt {
		e.state.Dirty = e.state.Dirty.Add(catalog.Range{From: floor(mint, plan.Partition), To: floor(maxt, plan.Partition) + plan.Partition})
	}
}

// setHealth records the result of a check. If one of the cluster's own blocks has become
// unreadable, setHealth schedules its repair from the local samples that still exist.
func (e *edit) setHealth(b *catalog.Block, h catalog.Health) {
	wasReadable := b.Readable()
	if b.Health = h; wasReadable && !b.Readable() && b.Owner == catalog.Own && b.Proof == 0 {
		e.markDirty(b.MinTime, b.MaxTime-1)
	}
}

// update applies change to the current catalog and commits the result, unless nothing changed.
func (l *leader) update(term context.Context, change func(*edit) error) error {
	// Each entry replaces entire block lists, so it must be based on the outcome of all earlier
	// entries. If the last commit failed and may still be applied, wait for it with a write that
	// changes nothing.
	if l.uncertain {
		if err := put(term, l.opts.Appendable, map[string][]byte{barrierKey: nil}); err != nil {
			return err
		}
		l.uncertain = false
	}
	c, err := l.catalog.Get()
	if err != nil {
		return err
	}
	// This commit merges the added blocks into the lists. Force a listing, because an adopted block
	// may have a deletion mark that must be removed.
	if len(c.Added) > 0 {
		l.listing.at = time.Time{}
	}
	e := newEdit(c, Until(l.opts.FSM))
	if err := change(e); err != nil {
		return err
	}
	maps.Copy(e.changes, c.Values(e.blocks))
	e.changes[positionKey] = number(e.until)
	if e.changes[catalog.StateKey], err = json.Marshal(e.state); err != nil {
		return err
	}
	maps.DeleteFunc(e.changes, func(key string, value []byte) bool { return bytes.Equal(l.opts.FSM.Value(key), value) })
	if len(e.changes) == 0 {
		return nil
	}
	err = put(term, l.opts.Appendable, e.changes)
	l.uncertain = err != nil
	return err
}

// put commits changes. If ctx is the context of a leadership term, the write is fenced, and fails
// once another leader has taken over. Otherwise it is unfenced.
func put(ctx context.Context, to *appender.Appendable, values map[string][]byte) error {
	claim := entry.Claim{Term: cluster.TermOf(ctx), Values: values}
	if err := to.AppenderV2(appender.WithClaim(ctx, claim)).Commit(); err != nil {
		return fmt.Errorf("update the bucket catalog: %w", err)
	}
	return nil
}

func number(x int64) []byte { return strconv.AppendInt(nil, x, 10) }

// floor rounds a time down to a multiple of step.
func floor(t, step int64) int64 { return plan.Window(t, step) * step }
