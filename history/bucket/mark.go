// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bytes"
	"context"
	"encoding/json"
	"path"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"
)

// DeletionMark is the content of deletion-mark.json. Thanos ignores the Proof.
type DeletionMark struct {
	ID           ulid.ULID `json:"id"`
	Version      int       `json:"version"`
	Details      string    `json:"details,omitempty"`
	DeletionTime int64     `json:"deletion_time"` // when the mark was set, in Unix seconds
	Proof        *Proof    `json:"deucalion,omitempty"`
}

// Proof records which cluster marked a block, and on what grounds.
type Proof struct {
	Cluster string `json:"cluster"`
	Reason  string `json:"reason"`
	// Sources lists the source blocks of a block whose samples were all deleted.
	Sources []ulid.ULID `json:"sources,omitempty"`
	// Origin is the origin that a successor of such a block would have. It tells a restore why the
	// samples were removed, and which blocks hold the other parts of the sources. It may be nil.
	Origin *Origin `json:"origin,omitempty"`
}

// Emptied is the Details of the mark on a block whose samples were all deleted. No block replaces
// it, so the mark outlives the block: a cluster that is rolled back would otherwise miss the block.
const Emptied = "all its samples are deleted"

// Valid reports whether the mark could be parsed and has a known version.
func (m *DeletionMark) Valid() bool { return m.Version == 1 && m.DeletionTime > 0 }

// ReadMark returns the deletion mark of a block, or nil if there is none. A mark that cannot be
// parsed is returned as one that is not Valid.
func ReadMark(ctx context.Context, b objstore.BucketReader, id ulid.ULID) (*DeletionMark, error) {
	text, found, err := Get(ctx, b, path.Join(id.String(), deletionMark))
	if !found {
		return nil, err
	}
	var m DeletionMark
	if json.Unmarshal(text, &m) != nil {
		m = DeletionMark{}
	}
	return &m, nil
}

// WriteMark marks a block for deletion.
func WriteMark(ctx context.Context, b objstore.Bucket, m DeletionMark) error {
	m.Version = 1
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return b.Upload(ctx, path.Join(m.ID.String(), deletionMark), bytes.NewReader(text))
}

// Unmark removes the deletion mark of a block, if it has one.
func Unmark(ctx context.Context, b objstore.Bucket, id ulid.ULID) error {
	name := path.Join(id.String(), deletionMark)
	there, err := b.Exists(ctx, name)
	if err == nil && there {
		err = b.Delete(ctx, name)
	}
	return err
}

// NoCompact reports whether the block has Thanos's no-compact mark.
func NoCompact(ctx context.Context, b objstore.BucketReader, id ulid.ULID) (bool, error) {
	return b.Exists(ctx, path.Join(id.String(), noCompactMark))
}
