// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	walrecord "github.com/prometheus/prometheus/tsdb/record"
	"github.com/prometheus/prometheus/tsdb/wlog"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// The replay of a write-ahead log needs as much memory as Prometheus did, and a running node holds the
// same series once more. A large log is therefore replayed before the node loads or scrapes anything.
// A replay stops when its series fill the memory. Its samples cannot be stopped, so each attempt is
// also recorded on disk, and crashes end the attempts.

const (
	// replayFile, in the data directory, holds the replayRecord until the log has been migrated.
	replayFile = "wal-replay"
	// maxReplayCrashes tolerates a kill or two that had nothing to do with memory.
	maxReplayCrashes = 3
	// replayBytesPerSeries is the upper end of what TSDB's head needs for a series of floats.
	replayBytesPerSeries = 3 << 10
	// besideNodeDivisor sets the share of the memory limit that a replay may need in a running node.
	besideNodeDivisor = 3
	// maxHeapShare is the share of the memory limit that the live heap may reach during a replay.
	maxHeapShare = 0.9
	// seriesPerCheck spaces out the measurements of the heap.
	seriesPerCheck = 256
)

// errNoMemory means that the write-ahead log does not fit in memory.
var errNoMemory = errors.New("not enough memory to replay the write-ahead log")

// replayRecord describes the attempts to replay the write-ahead log under one memory limit. While it
// exists, each start replays the log early.
type replayRecord struct {
	Limit   int64 `json:"limit"`
	Crashes int   `json:"crashes,omitempty"` // Attempts that have begun and never returned.
	// TooLarge reports that the log does not fit even before the node has loaded anything.
	TooLarge bool `json:"too_large,omitempty"`
}

// loadReplayRecord forgets the failures under a lower memory limit.
func loadReplayRecord(dir string) (r replayRecord, exists bool) {
	line, err := durable.ReadLine(filepath.Join(dir, replayFile))
	exists = err == nil && json.Unmarshal(line, &r) == nil
	if !exists || r.Limit < memory.Limit() {
		return replayRecord{Limit: memory.Limit()}, exists
	}
	return r, true
}

func (r replayRecord) save(dir string) error {
	line, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return durable.ReplaceLine(filepath.Join(dir, replayFile), line)
}

// refusal returns an error if another attempt would be futile.
func (r replayRecord) refusal() error {
	switch {
	case r.TooLarge:
		return fmt.Errorf("%w: its series exceed the memory limit of %d MiB", errNoMemory, r.Limit>>20)
	case r.Crashes >= maxReplayCrashes:
		return fmt.Errorf("%w: the process has ended during %d attempts in a row", errNoMemory, r.Crashes)
	}
	return nil
}

// ReplayEarly replays the write-ahead log of a Prometheus server in the data directory dir, if it may
// not fit in memory beside the node. It must be called before the node loads its state. It returns the
// value for Options.Head, which is nil if the replay is left to the Migrator or has failed.
func ReplayEarly(ctx context.Context, dir string, logger *slog.Logger) *Head {
	if !scan(dir, func(name string) bool { return name == walName }).HasHead() {
		_ = forgetReplay(dir) // Usually there is no record.
		return nil
	}
	r, attempted := loadReplayRecord(dir)
	isNew := gossip.IsNewNode(filepath.Join(dir, "raft")) // Otherwise the log may have been migrated.
	needed := attempted || isNew && isLargeLog(ctx, dir, r.Limit)
	if !needed || r.refusal() != nil {
		return nil
	}
	logger.Info("Replaying the write-ahead log of Prometheus before the node starts, because there may not be enough memory for both",
		"dir", dir, "interrupted_attempts", r.Crashes)
	head, err := replayGuarded(ctx, dir, true)
	if err != nil {
		logger.Warn("Failed to replay the write-ahead log of Prometheus before the start", "err", err)
		return nil // The Migrator reports the failure and its remedy.
	}
	return &head
}

// isLargeLog estimates whether the write-ahead log in dir needs more than its share of limit. It reads
// only the beginning of the log, which lists the series that were active then.
func isLargeLog(ctx context.Context, dir string, limit int64) bool {
	if limit == memory.Unlimited {
		return false
	}
	defer progress.Begin(ctx, "Counting the series in the write-ahead log of Prometheus", 0, progress.Percent).End()
	wal := filepath.Join(dir, "wal")
	ranges := []wlog.SegmentRange{{Dir: wal, First: -1, Last: -1}}
	if checkpoint, last, err := wlog.LastCheckpoint(wal); err == nil {
		ranges = []wlog.SegmentRange{{Dir: checkpoint, First: -1, Last: -1}, {Dir: wal, First: last + 1, Last: -1}}
	}
	segments, err := wlog.NewSegmentsRangeReader(ranges...)
	if err != nil {
		return false // The replay reports unreadable and corrupt files.
	}
	defer segments.Close()
	share := limit / besideNodeDivisor
	var read, needed int64
	var series []walrecord.RefSeries
	decoder := walrecord.NewDecoder(labels.NewSymbolTable(), slog.New(slog.DiscardHandler))
	for reader := wlog.NewReader(progress.Reader(ctx, segments)); read < share && needed <= share && reader.Next(); {
		read += int64(len(reader.Record()))
		if decoder.Type(reader.Record()) == walrecord.Series {
			series, _ = decoder.Series(reader.Record(), series[:0])
			needed += int64(len(series)) * replayBytesPerSeries
		}
	}
	return needed > share
}

// replayGuarded is ReplayHead for the data directory of a node. alone says that the node holds nothing
// else in memory yet.
func replayGuarded(ctx context.Context, dir string, alone bool) (Head, error) {
	r, _ := loadReplayRecord(dir)
	if err := r.refusal(); err != nil {
		return Head{}, fmt.Errorf("%w: %w", imports.ErrRejected, err)
	}
	r.Crashes++
	if err := r.save(dir); err != nil {
		return Head{}, markPermanent(err)
	}
	work := filepath.Join(dir, WorkDirName)
	head, err := replayHead(ctx, dir, filepath.Join(work, "head"), r.Limit)
	if err != nil {
		_ = os.RemoveAll(work) // Free the space until the next attempt.
	}
	lacksMemory := errors.Is(err, errNoMemory)
	r.Crashes, r.TooLarge = 0, alone && lacksMemory
	// If the record cannot be updated, the next start only replays the log early.
	if alone && err == nil || lacksMemory {
		_ = r.save(dir)
	} else {
		_ = forgetReplay(dir)
	}
	return head, markPermanent(err)
}

// forgetReplay removes the replayRecord.
func forgetReplay(dir string) error { return os.Remove(filepath.Join(dir, replayFile)) }

// discardEarlyHead frees the result of ReplayEarly if the write-ahead log needs no migration.
func (mg *Migrator) discardEarlyHead(d Directory) {
	if mg.earlyHead != nil && !slices.Contains(mg.pending(d), walName) {
		mg.earlyHead = nil
		_, _ = os.RemoveAll(mg.workDir()), forgetReplay(mg.opts.Dir) // The next start tries again.
	}
}

// memoryRemedy returns the remedy for errNoMemory.
func (mg *Migrator) memoryRemedy() string {
	r, _ := loadReplayRecord(mg.opts.Dir)
	if r.refusal() == nil {
		return "restart this node; it then replays the log before it loads its own data and scrapes"
	}
	return "restart this node with as much memory as Prometheus had, or run deucalion import on a copy of " + mg.opts.Dir +
		" on a larger machine; to try again with the same memory, delete " + filepath.Join(mg.opts.Dir, replayFile) + " and restart"
}

// replayGuard is a tsdb.SeriesLifecycleCallback that ends a replay, which takes no context.
type replayGuard struct {
	ctx    context.Context
	limit  int64
	series atomic.Int64
	err    atomic.Pointer[error] // TSDB hides the error in that of a failed repair.
}

// PreCreation implements tsdb.SeriesLifecycleCallback.
func (g *replayGuard) PreCreation(labels.Labels) error {
	series := g.series.Add(1)
	if series%seriesPerCheck != 0 {
		return nil
	}
	err := progress.Advance(g.ctx)
	live, _ := memory.Live()
	if float64(live) > maxHeapShare*float64(g.limit) {
		err = fmt.Errorf("%w: the memory limit of %d MiB was reached after %d series", errNoMemory, g.limit>>20, series)
	}
	if err != nil {
		g.err.Store(&err)
	}
	return err
}

// PostCreation implements tsdb.SeriesLifecycleCallback.
func (*replayGuard) PostCreation(labels.Labels) {}

// PostDeletion implements tsdb.SeriesLifecycleCallback.
func (*replayGuard) PostDeletion(map[chunks.HeadSeriesRef]labels.Labels) {}

// cause returns the reason why g has ended the replay, or else err.
func (g *replayGuard) cause(err error) error {
	own := g.err.Load()
	if own != nil {
		return *own
	}
	return err
}
