// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package recovery

import (
	"context"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// knownDeletes holds the deletes that any state file or log entry records.
type knownDeletes struct {
	all map[deleteID]storage.Deletion
	// since is the index after which no delete is missing, up to the last readable entry.
	since uint64
}

// deleteID includes the payload, because a retention policy records one delete per rule at the same
// log index.
type deleteID struct {
	index   uint64
	payload string
}

func (k *knownDeletes) add(index uint64, payload []byte) error {
	x, err := entry.Decode(entry.KindDelete, payload, nil)
	if err != nil {
		return unlessLoss(err)
	}
	d := x.(entry.Delete)
	k.all[deleteID{index, string(payload)}] = storage.Deletion{Mint: d.Mint, Maxt: d.Maxt, Selectors: d.Selectors, Except: d.Except}
	return nil
}

// readDeletes reads the whole log and the state files of the inspected snapshots.
func (r *replay) readDeletes() (*knownDeletes, error) {
	k := &knownDeletes{all: map[deleteID]storage.Deletion{}}
	err := r.log.each(1, r.Index, func(e *raft.Log) error {
		if e.Type != raft.LogCommand || entry.KindOf(e.Data) != entry.KindDelete {
			return nil
		}
		_, payload, err := entry.Open(e.Data)
		if err != nil {
			return err
		}
		return k.add(e.Index, payload)
	}, func(_, last uint64) error {
		k.since = last
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, s := range r.inspected {
		state := s.state
		if s == r.base {
			state, err = s.readState()
			if err != nil {
				return nil, err
			}
		}
		if state == nil {
			continue
		}
		h := state.Header
		adjoinsKnownDeletes := h.DeletesSince != nil && h.Index >= k.since
		if adjoinsKnownDeletes {
			k.since = min(k.since, *h.DeletesSince)
		}
		for _, d := range h.Deletes {
			if err := k.add(d.Index, d.Payload); err != nil {
				return nil, err
			}
		}
	}
	return k, nil
}

// hideDeleted links b, a block that was read from c, into the directory dst, and applies extra and
// the deletes from the block's position on. Earlier deletes are already reflected in its chunks, and
// would remove samples that were written after them. If the position is unknown, all deletes apply.
func (r *replay) hideDeleted(ctx context.Context, b block, c *copies, dst string, extra []storage.Deletion) (block, error) {
	deletes, err := r.deletes()
	if err != nil {
		return b, err
	}
	for id, d := range deletes.all {
		alreadyInChunks := id.index < c.listed.Pos
		if !alreadyInChunks {
			extra = append(extra, d)
		}
	}
	orderUnknown := c.listed.Pos == 0 && len(deletes.all) > 0
	if orderUnknown {
		r.problem("the order of some blocks and deletes, so samples that were written into a deleted range afterward are deleted too")
	}
	predatesKnownDeletes := c.listed.Pos < deletes.since
	r.mayUndelete = r.mayUndelete || predatesKnownDeletes || r.isTailLost()
	f, err := storage.LinkBlock(ctx, filepath.Dir(b.dir), dst, b.Files, extra)
	return block{f, f.Dir(dst)}, err
}

// tombstones returns the union of the readable tombstones of all copies.
func (c *copies) tombstones() (*blocks.Tombstones, error) {
	all := blocks.NewTombstones()
	for _, dir := range c.dirs {
		dead, err := readTombstones(dir)
		if err == nil {
			all = blocks.NewTombstones(all, dead)
		} else if !isLoss(err) {
			return nil, err
		}
	}
	return all, nil
}

// readTombstones rejects a file that ends within its header or checksum, on which TSDB would panic.
func readTombstones(dir string) (*blocks.Tombstones, error) {
	const emptySize = 9
	info, err := os.Stat(filepath.Join(dir, "tombstones"))
	if err == nil && info.Size() < emptySize {
		return nil, errNoIntactCopy
	}
	return blocks.ReadTombstones(dir)
}
