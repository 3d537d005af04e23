// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// Replay rebuilds the state from all readable data. It reads the whole directory and changes
// nothing.
//
// It starts from the newest intact snapshot, or from an empty state, and applies the log. Whenever
// the result is incomplete at the index of a corrupt snapshot, it is merged with the readable parts
// of that snapshot. Both describe the same index, so neither has samples that the other has
// deleted. Last, the remaining gaps are filled from blocks that no snapshot lists.
func (d *DataDir) Replay(ctx context.Context) (err error) {
	if d.fsm, err = fsm.Open(fsm.Options{Dir: d.scratch, Logger: d.logger}, ""); err != nil {
		return err
	}
	d.fsm.SetReplayEnd(d.end, math.MaxUint64) // No leader replaces any entry here.
	r := &replay{DataDir: d, used: map[ulid.ULID]bool{}}
	r.deletes = sync.OnceValues(r.readDeletes)
	d.fsm.SetImportFiles(r)
	corrupt, err := r.restoreIntact(ctx)
	if err != nil {
		return err
	}
	for _, s := range corrupt {
		if s.state, err = s.readState(); err != nil {
			return err
		}
		if s.state != nil {
			r.series, s.state.Series = append(r.series, s.state.Series...), nil
		}
	}
	r.salvager = fsm.NewSalvager(d.fsm, r.series)
	for _, s := range corrupt {
		if err := r.advanceTo(ctx, s); err != nil {
			return fmt.Errorf("salvage snapshot %s: %w", s.Dir, err)
		}
	}
	if err := r.applyLog(ctx, d.Index, nil); err != nil {
		return err
	}
	if d.Index == 0 {
		r.salvager.Lost, r.stateLostFrom = tombstones.Intervals{allTime}, 1
	}
	defer progress.Begin(ctx, "Looking for blocks that no snapshot lists", 0, progress.Percent).End()
	if err := r.addUnlisted(ctx); err != nil {
		return err
	}
	if d.Index == 0 && d.fsm.MaxTime() == storage.NoTime {
		return fmt.Errorf("node %s has no readable snapshot, log or block", d.NodeID)
	}
	r.salvager.Finish(time.Now())
	r.report()
	return nil
}

// replay is the state of one call to Replay.
type replay struct {
	*DataDir
	salvager *fsm.Salvager
	series   []snapshot.Series // From the state files of all corrupt snapshots.
	// unknownDeletes reports that the replayed samples may include deleted ones.
	unknownDeletes bool

	inspected []*source          // Newest first.
	base      *source            // The intact snapshot from which the replay started, or nil.
	used      map[ulid.ULID]bool // The blocks that a snapshot or an import has supplied.
	deletes   func() (*knownDeletes, error)
	// mayUndelete reports that an unlisted block may have samples whose delete is unknown.
	mayUndelete bool
}

// restoreIntact restores the newest intact snapshot, if any. It returns the later ones, oldest
// first.
func (r *replay) restoreIntact(ctx context.Context) (corrupt []*source, _ error) {
	sums := blocks.Sums{}
	for _, found := range slices.Backward(r.snapshots) {
		s, err := r.inspect(ctx, found, sums)
		if err != nil {
			return nil, err
		}
		r.inspected = append(r.inspected, s)
		if s.isIntact() {
			if err = r.fsm.RestoreContext(ctx, s.Dir); !isLoss(err) {
				r.base = s
				r.markUsed(s.manifest.Blocks)
				return corrupt, err
			}
			r.corrupt("%s cannot be restored: %v", s.Dir, err)
			if err := r.suspectUnloadable(s); err != nil {
				return nil, err
			}
		}
		corrupt = slices.Insert(corrupt, 0, s)
	}
	return corrupt, nil
}

func (r *replay) markUsed(all []blocks.Files) {
	for _, f := range all {
		r.used[f.ULID] = true
	}
}

// suspectUnloadable finds the blocks of s that cannot be loaded although their checksums match.
func (r *replay) suspectUnloadable(s *source) error {
	segments := snapshot.NewLabelReader(s.Dir)
	defer segments.Close()
	var loadable []block
	for _, b := range s.intact {
		content, err := r.fsm.Storage().LoadWithIDs(filepath.Dir(b.dir), []blocks.Files{b.Files}, nil, segments.Get)
		switch {
		case isLoss(err):
			s.suspect = append(s.suspect, b.Files)
		case err != nil:
			return err
		default:
			content.Close()
			loadable = append(loadable, b)
		}
	}
	s.intact = loadable
	return nil
}

// applyLog applies the readable entries up to the index to. next is the state at that index, or
// nil.
func (r *replay) applyLog(ctx context.Context, to uint64, next *snapshot.State) error {
	applied, _ := r.fsm.Applied()
	step := progress.Begin(ctx, "Replaying the log", int64(to-min(applied, to)), "entries")
	defer step.End()
	return r.log.each(applied+1, to, func(e *raft.Log) (err error) {
		if e.Type == raft.LogCommand {
			err = r.salvager.Apply(e.Index, e.Term, e.Data)
		}
		r.fsm.Publish(e.Index, e.Term)
		step.Add(1)
		return cmp.Or(err, ctx.Err())
	}, func(first, last uint64) error {
		lost := allTime // The entries may have imported blocks of any age.
		if first > r.Snapshot {
			lost.Mint = max(lost.Mint, r.fsm.AppendHorizon()) // Open has reported the entries themselves.
		}
		r.salvager.Lost = r.salvager.Lost.Add(lost)
		r.stateLostFrom = cmp.Or(r.stateLostFrom, first)
		known, err := r.salvager.Skip(first, last, next)
		r.unknownDeletes = r.unknownDeletes || !known && first > 1
		return err
	})
}

// Ensure implements fsm.ImportFiles.
func (r *replay) Ensure(ctx context.Context, index uint64, x entry.Import) (string, error) {
	dir, err := imports.OpenOffline(r.dir, r.logger, func(uint64) {
		for _, f := range x.Blocks {
			r.salvager.Lost = r.salvager.Lost.Add(timeRange(f))
		}
		if index > r.Snapshot {
			r.problem("the blocks of the import at index %d are missing or corrupt, so the import is skipped; import them again", index)
		}
	}).Ensure(ctx, index, x)
	if err == nil {
		r.markUsed(x.Blocks)
	}
	return dir, err
}

// advanceTo applies the log up to the corrupt snapshot s, and merges the two if necessary.
func (r *replay) advanceTo(ctx context.Context, s *source) error {
	if err := r.applyLog(ctx, s.Index, s.state); err != nil {
		return err
	}
	r.fsm.Publish(s.Index, s.Term)
	replayIsComplete := len(r.salvager.Lost) == 0 && r.stateLostFrom == 0
	if replayIsComplete {
		return nil
	}
	if !s.hasManifest {
		r.problem("the checksums of the snapshot at index %d, so its state and newest samples are used unverified", s.Index)
	}
	return r.merge(ctx, s)
}

// merge restores the readable parts of s, and takes the others from the replayed state.
func (r *replay) merge(ctx context.Context, s *source) error {
	readable, missing, err := r.readableBlocks(ctx, s)
	if err != nil {
		return err
	}
	replayed, err := r.checkpoint(ctx)
	if err != nil {
		return err
	}
	lost := intersect(r.salvager.Lost, missing...)
	if s.hasState {
		err = r.restoreParts(s, s.Dir, readable)
		s.hasState = !isLoss(err) // A state file can be invalid although it is complete.
	}
	if s.hasState {
		r.stateLostFrom, r.salvager = 0, fsm.NewSalvager(r.fsm, r.series)
	} else {
		err = r.restoreParts(s, replayed, readable)
	}
	if err != nil {
		return err
	}
	r.salvager.Lost = lost
	for _, b := range readable {
		r.salvager.SamplesAdded(b.MaxTime - 1)
	}
	if r.unknownDeletes && len(missing) > 0 {
		r.problem("some deletes before %s, so older samples that replace corrupt ones may have been deleted; repeat those deletes",
			formatTime(s.Taken.UnixMilli()))
	}
	r.unknownDeletes = false
	return r.fill(ctx, replayed, readable, missing)
}

// checkpoint writes the replayed state to a new snapshot directory, with all samples in blocks.
func (r *replay) checkpoint(ctx context.Context) (dir string, err error) {
	if dir, err = os.MkdirTemp(r.scratch, "replayed"); err != nil {
		return "", err
	}
	r.fsm.Storage().Freeze()
	s, err := r.fsm.Snapshot()
	if err != nil {
		return "", err
	}
	defer s.Release()
	return dir, s.Persist(ctx, dir)
}

// restoreParts restores a snapshot that consists of the state file and the label segments in
// stateDir, and the given blocks.
func (r *replay) restoreParts(s *source, stateDir string, readable []block) error {
	dir, err := os.MkdirTemp(r.scratch, "merged")
	if err != nil {
		return err
	}
	m := snapshot.Manifest{
		Version: snapshot.Version, Index: s.Index, Term: s.Term, Clean: s.manifest.Clean, State: blocks.File{Path: snapshot.StateName},
	}
	blocksDir := filepath.Join(dir, snapshot.BlocksName)
	err = errors.Join(
		os.MkdirAll(blocksDir, 0o755),
		os.Symlink(filepath.Join(stateDir, snapshot.StateName), filepath.Join(dir, snapshot.StateName)),
		os.Symlink(filepath.Join(stateDir, snapshot.LabelsName), filepath.Join(dir, snapshot.LabelsName)),
	)
	for _, b := range readable {
		m.Blocks = append(m.Blocks, b.Files)
		err = cmp.Or(err, os.Symlink(b.dir, b.Dir(blocksDir)))
	}
	if err := cmp.Or(err, m.Write(dir)); err != nil {
		return err
	}
	return r.fsm.Restore(dir)
}

// fill imports the samples in the missing ranges from the snapshot directory replayed. Restored
// samples win, because an incomplete replay may have accepted samples that the cluster rejected.
func (r *replay) fill(ctx context.Context, replayed string, restored []block, missing tombstones.Intervals) error {
	m, err := snapshot.ReadManifest(replayed)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp(r.scratch, "fill")
	if err != nil {
		return err
	}
	var needed []blocks.Files
	for _, f := range m.Blocks {
		isRestored := slices.ContainsFunc(restored, func(b block) bool { return b.ULID == f.ULID })
		if isRestored || len(intersect(missing, timeRange(f))) == 0 {
			continue
		}
		f, err := r.linkReplayed(ctx, filepath.Join(replayed, snapshot.BlocksName), dir, f, deletesOutside(missing))
		if err != nil {
			return err
		}
		needed = append(needed, f)
	}
	r.fsm.Storage().SetPosition(m.Index)
	if len(needed) == 0 {
		return nil
	}
	return r.fsm.Storage().Import(dir, needed, func(storage.ImportStats) {})
}

// linkReplayed is like storage.LinkBlock, but adds the tombstones of the block's other copies, which
// may be the only record of a delete.
func (r *replay) linkReplayed(ctx context.Context, src, dst string, f blocks.Files, deletes []storage.Deletion) (blocks.Files, error) {
	all := copies{dirs: append([]string{f.Dir(src)}, r.copiesOf(f.ULID).dirs...)}
	dead, err := all.tombstones()
	if err != nil {
		return f, err
	}
	merged, err := os.MkdirTemp(r.scratch, "tombstones")
	if err != nil {
		return f, err
	}
	if f, err = f.Link(f.Dir(src), merged, dead); err != nil {
		return f, err
	}
	return storage.LinkBlock(ctx, merged, dst, f, deletes)
}

// report fills in the results of the replay.
func (r *replay) report() {
	r.ClusterID, r.Newest = cmp.Or(r.fsm.Settings().ClusterID, gossip.ClusterID(r.raftDir())), r.fsm.MaxTime()
	r.lost = intersect(r.salvager.Lost, tombstones.Interval{Mint: r.fsm.Cutoff(), Maxt: allTime.Maxt})
	for _, lost := range r.lost {
		r.problem("samples from %s to %s; this is an upper bound, and all readable ones are kept", formatTime(lost.Mint), formatTime(lost.Maxt))
	}
	if len(r.lost) == 0 {
		r.lostChunks = 0 // The log or an older snapshot has replaced them.
	}
	if r.lostChunks > 0 {
		r.problem("corrupt chunks: %d; a chunk holds about 120 samples of one series", r.lostChunks)
	}
	if r.mayUndelete {
		r.problem("the record of some deletes, so recovered blocks may hold deleted samples; if you have deleted series, repeat those deletes")
	}
	const state = "stored rule groups, alert state, metadata, exemplars, remote-write positions, the retention policy and the bucket catalog"
	switch {
	case r.isStateLost():
		r.problem("the replicated state, unless it was rewritten recently: %s", state)
		r.problem("the ownership of any blocks in object storage; they are still queried, but not compacted or expired until you run deucalion bucket adopt")
	case r.stateLostFrom > 0:
		r.problem("some changes from index %d on to %s", r.stateLostFrom, state)
	default:
		return
	}
	r.problem("the protection against a forgotten retention flag; check the retention flags and the policy file before you start the node")
}
