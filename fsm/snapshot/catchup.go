// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/testkit/plant"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// maxHeader bounds the header of a state file: ids of requests and deletes, all
// bounded themselves.
const maxHeader = 16 << 20

// Base is a snapshot on this node's disk, of which a catch-up takes blocks.
type Base struct {
	dir     string
	header  Header
	good    []blocks.Files
	damaged []blocks.Files
	errs    []error
}

// OpenBase reads the snapshot in dir and compares every file with its checksum.
// Damaged blocks are left out; what was in them is taken from elsewhere. The error
// tells of a manifest or a state that cannot be used.
func OpenBase(ctx context.Context, dir string) (*Base, error) {
	m, err := ReadManifest(dir)
	if err != nil {
		return nil, err
	}
	if m.Version < 2 {
		return nil, fmt.Errorf("%w: %s: format version 1 tells not where blocks come from", ErrUnusable, dir)
	}
	if err := m.State.CheckFile(dir); err != nil {
		return nil, unusable(err)
	}
	b := &Base{dir: dir}
	if b.header, err = readHeader(filepath.Join(dir, StateName)); err != nil {
		return nil, err
	}
	for _, f := range m.Blocks {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if err := f.Check(filepath.Join(dir, BlocksName), true, nil); err != nil {
			b.damaged = append(b.damaged, f)
			b.errs = append(b.errs, err)
			continue
		}
		b.good = append(b.good, f)
	}
	return b, nil
}

// Index is the log index of the snapshot.
func (b *Base) Index() uint64 { return b.header.Index }

// Damaged tells what is wrong with the blocks that cannot be used.
func (b *Base) Damaged() []error { return b.errs }

// CatchUp says how this node comes by the state of another node's snapshot: some
// blocks are fetched from there, some are kept.
type CatchUp struct {
	Fetch []blocks.Files // of the offered snapshot
	Keep  []blocks.Files // of the base
	// Deletes are those that the base has missed. They are applied to what is kept.
	Deletes []storage.Deletion
	// Reason says why there is no base although one was given, else "".
	Reason string

	offer Manifest
	base  *Base // nil: nothing is kept
}

// PlanCatchUp decides what of the offered snapshot is missing here. statePath is
// the offered snapshot's state file, which has been fetched and compared with its
// checksum; base may be nil.
//
// Blocks are made by each node for itself, so the two nodes' blocks cannot be told
// to be equal by name. But base holds, by its nature, all samples logged up to its
// index S. So an offered block whose position is at most S has nothing new, however
// it was merged, and a block with a higher one is fetched. A sample that is both in
// a kept block and in a fetched one has the same value in both: at the offered
// index there is one, and the deletes after S, which the offer's state remembers,
// are applied to the kept blocks. All of their samples are older than those deletes.
func PlanCatchUp(offer Manifest, statePath string, base *Base) (*CatchUp, error) {
	h, err := readHeader(statePath)
	if err != nil {
		return nil, err
	}
	if h.Index != offer.Index {
		return nil, fmt.Errorf("%w: manifest and state are of index %d and %d", ErrUnusable, offer.Index, h.Index)
	}
	c := &CatchUp{offer: offer, base: base}
	if base != nil {
		if c.Reason = useless(base.header, h, offer.Version); c.Reason != "" {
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
	if plant.ForgetMissedDeletes {
		c.Deletes = nil
	}
	for _, o := range offer.Blocks {
		if !base.has(o) {
			c.Fetch = append(c.Fetch, o)
		}
	}
	for _, b := range base.good {
		if b.MaxTime > h.Cutoff && c.needed(b) {
			c.Keep = append(c.Keep, b)
		}
	}
	return c, nil
}

// useless tells why a base with the header b is none for the offer h.
func useless(b, h Header, version uint32) string {
	switch {
	case version < 2 || h.DeletesSince == nil:
		return "the offered snapshot does not tell where its blocks come from"
	case b.Settings.ClusterID != h.Settings.ClusterID:
		return "it is of cluster " + b.Settings.ClusterID
	case !h.has(b):
		return "it is of another log"
	case b.Index > h.Index:
		return "it is newer than the offered one"
	case *h.DeletesSince > b.Index:
		return "deletes that it has missed are no longer remembered"
	}
	return ""
}

// has tells whether a base is an earlier state of the same log.
func (h Header) has(base Header) bool {
	ok, _ := h.Terms.Has(base.Index, base.Terms.Newest())
	return ok
}

// has tells whether all samples of the offered block are in good blocks of b.
func (b *Base) has(o blocks.Files) bool {
	if slices.ContainsFunc(b.good, o.SameSamples) {
		return true
	}
	return o.Pos > 0 && o.Pos <= b.Index() &&
		!slices.ContainsFunc(b.damaged, func(d blocks.Files) bool { return overlap(d, o) })
}

// needed tells whether an offered block that is not fetched may have its samples in
// the kept block b.
func (c *CatchUp) needed(b blocks.Files) bool {
	fetched := func(o blocks.Files) bool {
		return slices.ContainsFunc(c.Fetch, func(f blocks.Files) bool { return f.ULID == o.ULID })
	}
	return slices.ContainsFunc(c.offer.Blocks, func(o blocks.Files) bool { return overlap(b, o) && !fetched(o) })
}

func overlap(a, b blocks.Files) bool { return a.MinTime < b.MaxTime && b.MinTime < a.MaxTime }

// FetchBytes is the size of what is fetched.
func (c *CatchUp) FetchBytes() int64 { return blocks.TotalBytes(c.Fetch) }

// KeepBytes is the size of what is linked.
func (c *CatchUp) KeepBytes() int64 { return blocks.TotalBytes(c.Keep) }

// Assemble makes the snapshot in dst, an existing empty directory on the file system
// of the others. fetched has a directory for each block of Fetch, which the caller
// has compared with the checksums; all files are hard-linked. When Assemble returns,
// everything below dst is on disk.
//
// A clean that this node has missed has not touched the blocks that it keeps, and is no longer in the log. So if they
// hold deleted samples, the snapshot asks for a clean when it is restored.
func (c *CatchUp) Assemble(ctx context.Context, dst, fetched, statePath string) error {
	dir := filepath.Join(dst, BlocksName)
	if err := os.Mkdir(dir, 0o777); err != nil {
		return err
	}
	m := c.offer
	m.Version, m.Blocks = Version, nil
	link := func(src string, fs []blocks.Files, dels []storage.Deletion) error {
		for _, f := range fs {
			if err := ctx.Err(); err != nil {
				return err
			}
			made, err := storage.LinkBlock(ctx, src, dir, f, dels)
			if err != nil {
				return err
			}
			m.Blocks = append(m.Blocks, made)
		}
		return nil
	}
	if err := link(fetched, c.Fetch, nil); err != nil {
		return fmt.Errorf("link fetched blocks: %w", err)
	}
	if c.base != nil {
		if err := link(filepath.Join(c.base.dir, BlocksName), c.Keep, c.Deletes); err != nil {
			return fmt.Errorf("link kept blocks: %w", err)
		}
		m.Clean = m.Clean || slices.ContainsFunc(m.Blocks[len(c.Fetch):], blocks.Files.Tombstoned)
	}
	if err := os.Link(statePath, filepath.Join(dst, StateName)); err != nil {
		return err
	}
	if err := durable.SyncTree(dst); err != nil {
		return err
	}
	if err := m.Write(dst); err != nil {
		return err
	}
	return durable.SyncDir(dst)
}

// deletesAfter decodes the deletes with an index above from.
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
		out = append(out, storage.Deletion{Mint: d.Mint, Maxt: d.Maxt, Selectors: d.Selectors})
	}
	return out, nil
}
