// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// maxHeader limits the size of the header of a state file. Its largest parts, the request IDs and
// the recent deletes, have their own limits.
const maxHeader = 16 << 20

// checkedBeforeAbsence is how far the consistency check after a catch-up reaches back before the
// absence, because samples are accepted that much later even without an out-of-order window. Older
// ones are left to the scheduled check, so that a wide window does not make each catch-up expensive.
const checkedBeforeAbsence = time.Hour

// CatchUp is a plan for reconstructing another node's snapshot on this node. Some blocks are
// fetched from that node, and others are kept from a local Base.
type CatchUp struct {
	Fetch []blocks.Files // Blocks of the offered snapshot.
	Keep  []blocks.Files // Blocks of the base.
	// Deletes are the deletes that were logged after the base. They are applied to the kept blocks.
	Deletes []storage.Deletion
	// Reason explains why the given base could not be used. It is empty otherwise.
	Reason string

	offer  Manifest
	header Header         // Of the offer.
	base   *Base          // Nil if no blocks are kept.
	lost   []blocks.Files // See Lose.
}

// Lose removes a block that cannot be fetched from c.Fetch. Assemble lists the block without its
// files, so the result fails verification, and is only usable as the Base of another catch-up.
func (c *CatchUp) Lose(id ulid.ULID) {
	i := slices.IndexFunc(c.Fetch, func(f blocks.Files) bool { return f.ULID == id })
	c.lost = append(c.lost, c.Fetch[i])
	c.Fetch = slices.Concat(c.Fetch[:i], c.Fetch[i+1:])
}

// PlanCatchUp determines which blocks of the offered snapshot this node must fetch. statePath is
// the state file of the offered snapshot, which the caller has fetched and verified. base may be
// nil.
//
// Each node writes its own blocks, so equal data cannot in general be recognized by block ID.
// However, base contains all samples logged up to its index S. An offered block whose position is
// at most S therefore has no new samples, however it was compacted, and only blocks with a higher
// position are fetched.
//
// A sample that is in both a kept and a fetched block has the same value in both. It could only
// have changed by being deleted and rewritten after S. The offered state lists all deletes after S,
// and they are applied to the kept blocks, whose samples all predate those deletes.
func PlanCatchUp(offer Manifest, statePath string, base *Base) (*CatchUp, error) {
	h, err := readHeader(statePath)
	if err != nil {
		return nil, err
	}
	if h.Index != offer.Index {
		return nil, fmt.Errorf("%w: the manifest has index %d, but the state file has index %d", ErrUnusable, offer.Index, h.Index)
	}
	c := &CatchUp{offer: offer, header: h, base: base}
	if base != nil {
		c.Reason = whyUnusable(base.header, h)
		if c.Reason != "" {
			c.base = nil
		}
	}
	if c.base == nil {
		c.Fetch = offer.Blocks
		return c, nil
	}
	if c.Deletes, err = deletesAfter(h.Deletes, base.Index()); err != nil {
		return nil, err
	}
	for _, o := range offer.Blocks {
		if !c.covers(o) {
			c.Fetch = append(c.Fetch, o)
		}
	}
	for _, b := range base.intact {
		withinRetention := b.MaxTime > h.Cutoff
		if withinRetention && c.needed(b) {
			c.Keep = append(c.Keep, b)
		}
	}
	return c, nil
}

// whyUnusable returns the reason why a base with header b cannot be used for an offer with header
// h, or "" if it can.
func whyUnusable(b, h Header) string {
	switch {
	case h.DeletesSince == nil:
		return "the offered snapshot does not record the log positions of its blocks"
	case b.Settings.ClusterID != h.Settings.ClusterID:
		return "the local snapshot belongs to cluster " + b.Settings.ClusterID
	case !h.descendsFrom(b):
		return "the local snapshot has diverged from the cluster's log"
	case b.Index > h.Index:
		return "the local snapshot is newer than the offered one"
	case *h.DeletesSince > b.Index:
		return "the offered snapshot no longer lists all deletes since the local snapshot"
	}
	return ""
}

// descendsFrom reports whether base is an earlier state of the same log as h.
func (h Header) descendsFrom(base Header) bool {
	ok, _ := h.Terms.Has(base.Index, base.Terms.Newest())
	return ok
}

// covers reports whether all samples of the offered block o are in intact blocks of the base.
func (c *CatchUp) covers(o blocks.Files) bool {
	b := c.base
	if slices.ContainsFunc(b.intact, o.SameSamples) {
		return true
	}
	predatesBase := o.Pos > 0 && o.Pos <= b.Index()
	overlapsOffered := func(lost blocks.Files) bool { return overlap(lost, o) }
	return predatesBase && c.trustsPosition(o) && !slices.ContainsFunc(b.lost, overlapsOffered)
}

// earlier returns the timestamp d before t, without an overflow.
func earlier(t int64, d time.Duration) int64 {
	return max(t, math.MinInt64+d.Milliseconds()) - d.Milliseconds()
}

// needed reports whether the base block b may hold the samples of an offered block that is not
// fetched.
func (c *CatchUp) needed(b blocks.Files) bool {
	fetched := func(o blocks.Files) bool {
		return slices.ContainsFunc(c.Fetch, func(f blocks.Files) bool { return f.ULID == o.ULID })
	}
	return slices.ContainsFunc(c.offer.Blocks, func(o blocks.Files) bool { return overlap(b, o) && !fetched(o) })
}

func overlap(a, b blocks.Files) bool { return a.MinTime < b.MaxTime && b.MinTime < a.MaxTime }

// FetchBytes returns the total size of the blocks to fetch.
func (c *CatchUp) FetchBytes() int64 { return blocks.TotalBytes(c.Fetch) }

// KeepBytes returns the total size of the kept blocks.
func (c *CatchUp) KeepBytes() int64 { return blocks.TotalBytes(c.Keep) }

// Assemble builds the snapshot in dst by hard-linking the fetched and kept files. dst must be an
// existing empty directory on the same file system. fetched must contain a directory for each block
// in c.Fetch, and the directory of statePath must contain all of Manifest.TableFiles, with checksums
// verified by the caller. Everything under dst is synced when Assemble returns.
//
// This node may have missed a tombstone cleanup, which is no longer in the log and has not touched
// the kept blocks. If it has, and they contain deleted samples, Assemble sets Manifest.Clean.
func (c *CatchUp) Assemble(ctx context.Context, dst, fetched, statePath string) error {
	dir := filepath.Join(dst, BlocksName)
	if err := os.Mkdir(dir, 0o777); err != nil {
		return err
	}
	m := c.offer
	m.Blocks, m.CatchUp = nil, new(c.state())
	link := func(fs []blocks.Files, one func(blocks.Files) (blocks.Files, error)) error {
		for _, f := range fs {
			if err := progress.Advance(ctx); err != nil {
				return err
			}
			made, err := one(f)
			if err != nil {
				return err
			}
			m.Blocks = append(m.Blocks, made)
		}
		return nil
	}
	linkFetched := func(f blocks.Files) (blocks.Files, error) { return storage.LinkBlock(ctx, fetched, dir, f, nil) }
	if err := link(c.Fetch, linkFetched); err != nil {
		return fmt.Errorf("link fetched blocks: %w", err)
	}
	if c.base != nil {
		linkKept := func(f blocks.Files) (blocks.Files, error) { return c.base.link(ctx, dir, f, c.Deletes) }
		if err := link(c.Keep, linkKept); err != nil {
			return fmt.Errorf("link kept blocks: %w", err)
		}
		keepsDeleted := slices.ContainsFunc(m.Blocks[len(c.Fetch):], blocks.Files.Tombstoned)
		m.Clean = m.Clean || keepsDeleted && c.missedCleanup()
	}
	m.Blocks = append(m.Blocks, c.lost...)
	if err := durable.Link(statePath, filepath.Join(dst, StateName)); err != nil {
		return err
	}
	for _, x := range m.Labels {
		if err := durable.Link(filepath.Join(filepath.Dir(statePath), x.Path), filepath.Join(dst, x.Path)); err != nil {
			return err
		}
	}
	if err := m.Write(dst); err != nil {
		return err
	}
	return durable.SyncDirs(dst)
}

// missedCleanup reports whether the base lacks the effect of a tombstone cleanup.
func (c *CatchUp) missedCleanup() bool {
	unfinished := len(c.base.header.PendingCleans) > 0 || c.base.manifest.Clean
	return unfinished || c.offer.CatchUpState().LastCleanup > c.base.Index()
}

// state returns the CatchUpState of the assembled snapshot.
func (c *CatchUp) state() CatchUpState {
	s := c.offer.CatchUpState()
	newest := c.header.MaxT
	if newest == storage.NoTime {
		return s
	}
	// If all blocks are fetched, their checksums prove that the older samples equal the source's.
	absentSince := newest
	if len(c.Keep) > 0 || len(c.Fetch)+len(c.lost) < len(c.offer.Blocks) {
		absentSince = min(newest, c.base.header.MaxT)
	}
	unchecked := entry.TimeRange{Mint: earlier(absentSince, checkedBeforeAbsence), Maxt: newest}
	inherited := []*entry.TimeRange{s.Unchecked}
	if c.base != nil {
		own := c.base.manifest.CatchUpState()
		s.SuspectUpTo, inherited = max(s.SuspectUpTo, own.SuspectUpTo), append(inherited, own.Unchecked)
	}
	for _, x := range inherited {
		if x != nil {
			unchecked = entry.TimeRange{Mint: min(unchecked.Mint, x.Mint), Maxt: max(unchecked.Maxt, x.Maxt)}
		}
	}
	s.Unchecked = &unchecked
	return s
}

// deletesAfter decodes the deletes whose log index is greater than from.
func deletesAfter(list []Delete, from uint64) ([]storage.Deletion, error) {
	var out []storage.Deletion
	for _, l := range list {
		if l.Index <= from {
			continue
		}
		x, err := entry.Decode(entry.KindDelete, l.Payload, nil)
		if err != nil {
			return nil, err
		}
		d := x.(entry.Delete)
		out = append(out, storage.Deletion{Mint: d.Mint, Maxt: d.Maxt, Selectors: d.Selectors, Except: d.Except})
	}
	return out, nil
}
