// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// maxHeader limits the size of the header of a state file. Its largest parts, the request IDs and
// the recent deletes, have their own limits.
const maxHeader = 16 << 20

// Base is a local snapshot whose blocks a catch-up can reuse.
type Base struct {
	dir     string
	version uint32
	header  Header
	intact  []blocks.Files
	corrupt []blocks.Files
	errs    []error
}

// OpenBase opens the snapshot in dir and verifies the checksum of every file. Corrupt blocks are
// excluded, so their samples are fetched from the other node. It returns an error if the manifest
// or the state file is unusable.
func OpenBase(ctx context.Context, dir string) (*Base, error) {
	m, err := ReadManifest(dir)
	if err != nil {
		return nil, err
	}
	if m.Version < 2 {
		return nil, fmt.Errorf("%w: %s: format version 1 does not record the log positions of blocks", ErrUnusable, dir)
	}
	if err := m.State.CheckFile(dir); err != nil {
		return nil, unusable(err)
	}
	b := &Base{dir: dir, version: m.Version}
	var labelsErr error
	for _, x := range m.Labels {
		labelsErr = cmp.Or(labelsErr, x.CheckFile(dir))
	}
	if b.header, err = readHeader(filepath.Join(dir, StateName)); err != nil {
		return nil, err
	}
	for _, f := range m.Blocks {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		err := f.Check(filepath.Join(dir, BlocksName), true, nil)
		if err == nil && f.IsMemtable() {
			err = labelsErr
		}
		if err != nil {
			b.corrupt = append(b.corrupt, f)
			b.errs = append(b.errs, err)
			continue
		}
		b.intact = append(b.intact, f)
	}
	return b, nil
}

// Index returns the log index of the snapshot.
func (b *Base) Index() uint64 { return b.header.Index }

// BlockErrors returns one error for each block that failed verification.
func (b *Base) BlockErrors() []error { return b.errs }

// CatchUp is a plan for reconstructing another node's snapshot on this node. Some blocks are
// fetched from that node, and others are kept from a local Base.
type CatchUp struct {
	Fetch []blocks.Files // Blocks of the offered snapshot.
	Keep  []blocks.Files // Blocks of the base.
	// Deletes are the deletes that were logged after the base. They are applied to the kept blocks.
	Deletes []storage.Deletion
	// Reason explains why the given base could not be used. It is empty otherwise.
	Reason string

	offer Manifest
	base  *Base // Nil if no blocks are kept.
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
	c := &CatchUp{offer: offer, base: base}
	if base != nil {
		if c.Reason = whyUnusable(base.header, h, offer.Version); c.Reason != "" {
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
		if !base.covers(o) {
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
func whyUnusable(b, h Header, version uint32) string {
	switch {
	case version < 2 || h.DeletesSince == nil:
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

// covers reports whether all samples of the offered block o are in intact blocks of b.
func (b *Base) covers(o blocks.Files) bool {
	if slices.ContainsFunc(b.intact, o.SameSamples) {
		return true
	}
	predatesBase := o.Pos > 0 && o.Pos <= b.Index()
	overlapsOffered := func(d blocks.Files) bool { return overlap(d, o) }
	return predatesBase && !slices.ContainsFunc(b.corrupt, overlapsOffered)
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
// the kept blocks. If they contain deleted samples, Assemble therefore sets Manifest.Clean.
func (c *CatchUp) Assemble(ctx context.Context, dst, fetched, statePath string) error {
	dir := filepath.Join(dst, BlocksName)
	if err := os.Mkdir(dir, 0o777); err != nil {
		return err
	}
	m := c.offer
	// The kept blocks may be of a newer version than the offer, but never refer to segments.
	m.Version, m.Blocks = max(m.Version, segmentsVersion-1), nil
	link := func(fs []blocks.Files, one func(blocks.Files) (blocks.Files, error)) error {
		for _, f := range fs {
			if err := ctx.Err(); err != nil {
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
		m.Clean = m.Clean || slices.ContainsFunc(m.Blocks[len(c.Fetch):], blocks.Files.Tombstoned)
	}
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

// link is storage.LinkBlock for a block of b. A memtable file gets its own copy of the labels,
// because the segments of the offered snapshot lack the series that have been dropped since.
func (b *Base) link(ctx context.Context, dst string, f blocks.Files, dels []storage.Deletion) (blocks.Files, error) {
	src := filepath.Join(b.dir, BlocksName)
	if !f.IsMemtable() || b.version < segmentsVersion {
		return storage.LinkBlock(ctx, src, dst, f, dels)
	}
	segments := NewLabelReader(b.dir)
	defer segments.Close()
	return storage.CopyMemtable(ctx, src, dst, f, dels, segments.Get)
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
