// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/history/bucket/provider"
)

// Contents lists the blocks of a bucket by state.
type Contents struct {
	Whole  []*Meta // complete blocks, sorted by ULID
	Marked []*Meta // blocks with a deletion mark
	// Blocks without a valid meta.json, each with the name of one of its objects.
	Parts map[ulid.ULID]string
	// Unreadable are the unmarked blocks whose meta.json is invalid or in an archive tier.
	Unreadable map[ulid.ULID]error
}

// List returns the complete blocks that are not marked for deletion, sorted by ULID. A block with
// an invalid or archived meta.json is logged and skipped rather than failing the listing, because
// other programs also write to the bucket.
func List(ctx context.Context, b objstore.BucketReader, logger *slog.Logger) ([]*Meta, error) {
	c, err := Read(ctx, b, map[ulid.ULID]*Meta{}, logger)
	if err != nil {
		return nil, err
	}
	return c.Whole, nil
}

// Read is like List, but also returns the marked, partial and unreadable blocks. It fetches
// meta.json only for blocks that are not in known, and adds them to known even if it fails, so that
// each attempt makes progress.
func Read(ctx context.Context, b objstore.BucketReader, known map[ulid.ULID]*Meta, logger *slog.Logger) (*Contents, error) {
	ids, err := IDs(ctx, b)
	if err != nil {
		return nil, err
	}
	type entry struct {
		meta    *Meta
		objects []string
		bad     error
	}
	found := make([]entry, len(ids))
	var work errgroup.Group
	work.SetLimit(listConcurrency)
	for i, id := range ids {
		work.Go(func() (err error) {
			e := &found[i]
			if e.objects, err = objects(ctx, b, id.String()); err != nil || !slices.Contains(e.objects, path.Join(id.String(), metaFile)) {
				return err
			}
			if e.meta = known[id]; e.meta == nil {
				e.meta, err = read(ctx, b, id.String())
			}
			if errors.Is(err, ErrBadMeta) || provider.IsArchived(err) {
				e.bad, err = err, nil
			}
			return err
		})
	}
	err = work.Wait()
	c := &Contents{Parts: map[ulid.ULID]string{}, Unreadable: map[ulid.ULID]error{}}
	for i, e := range found {
		id := ids[i]
		marked := slices.Contains(e.objects, path.Join(id.String(), deletionMark))
		switch {
		case e.bad != nil && !marked:
			logger.Warn("Skipping block with an unreadable meta.json in object storage", "block", id, "err", e.bad)
			c.Unreadable[id] = e.bad
		case e.meta == nil && len(e.objects) > 0:
			c.Parts[id] = e.objects[len(e.objects)-1]
		case e.meta == nil:
		case marked:
			known[id], c.Marked = e.meta, append(c.Marked, e.meta)
		default:
			known[id], c.Whole = e.meta, append(c.Whole, e.meta)
		}
	}
	if err != nil {
		return nil, err
	}
	return c, nil
}

// IDs returns the sorted names of the top-level directories that are named like a block. It does
// not descend into any directory, because a shared bucket may hold millions of other objects.
func IDs(ctx context.Context, b objstore.BucketReader) (all []ulid.ULID, err error) {
	err = b.Iter(ctx, "", func(name string) error {
		dir, isDir := strings.CutSuffix(name, objstore.DirDelim)
		if id, err := ulid.ParseStrict(dir); err == nil && isDir && id.String() == dir {
			all = append(all, id)
		}
		return nil
	})
	slices.SortFunc(all, ulid.ULID.Compare)
	return all, err
}

// objects returns the full names of the objects of a block.
func objects(ctx context.Context, b objstore.BucketReader, id string) (names []string, err error) {
	err = b.Iter(ctx, id+objstore.DirDelim, func(name string) error {
		names = append(names, name)
		return nil
	}, objstore.WithRecursiveIter())
	return names, err
}

// LoadMeta returns the meta.json of a block, or nil if there is none. The error wraps ErrBadMeta
// if the object exists but is invalid.
func LoadMeta(ctx context.Context, b objstore.BucketReader, id ulid.ULID) (*Meta, error) {
	return read(ctx, b, id.String())
}

// ReadMeta is like LoadMeta, but also returns nil if meta.json is invalid.
func ReadMeta(ctx context.Context, b objstore.BucketReader, id ulid.ULID) (*Meta, error) {
	m, err := read(ctx, b, id.String())
	if errors.Is(err, ErrBadMeta) {
		err = nil
	}
	return m, err
}

// read fetches and validates a meta.json. It returns nil if the object does not exist.
func read(ctx context.Context, b objstore.BucketReader, id string) (*Meta, error) {
	text, found, err := Get(ctx, b, path.Join(id, metaFile))
	if !found {
		return nil, err
	}
	var m Meta
	if err := json.Unmarshal(text, &m); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadMeta, err)
	}
	if m.ULID.String() != id {
		return nil, fmt.Errorf("%w: it describes block %s", ErrBadMeta, m.ULID)
	}
	if m.Version > 1 || m.Thanos.Version > 1 {
		return nil, fmt.Errorf("%w: unknown version %d (Thanos section: %d)", ErrBadMeta, m.Version, m.Thanos.Version)
	}
	return &m, nil
}

// ErrBadMeta is wrapped by errors about a meta.json that is invalid or has an unknown version.
var ErrBadMeta = errors.New(metaFile + " cannot be read")

// maxSmallObject bounds the objects that are read into memory.
const maxSmallObject = 64 << 20

// Get returns the content of a small object. found is false if the object does not exist or if
// there is an error.
func Get(ctx context.Context, b objstore.BucketReader, name string) (text []byte, found bool, err error) {
	r, err := b.Get(ctx, name)
	if err != nil {
		if b.IsObjNotFoundErr(err) {
			err = nil
		}
		return nil, false, err
	}
	defer r.Close()
	if text, err = io.ReadAll(io.LimitReader(r, maxSmallObject)); err != nil {
		return nil, false, fmt.Errorf("read %s: %w", name, err)
	}
	return text, true, nil
}
