// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tombstones"
	"github.com/prometheus/prometheus/tsdb/wlog"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

// walName is the source name of the write-ahead log. Blocks are named by their ULID.
const walName = "write-ahead log"

// ErrCorruptWAL means that only part of a write-ahead log could be read.
var ErrCorruptWAL = errors.New("the write-ahead log is corrupt")

// Head holds the samples that Prometheus had not yet written to a block.
type Head struct {
	// Blocks are the directories of new blocks with these samples.
	Blocks []string
	// Corruption wraps ErrCorruptWAL if Blocks lack some of the samples, and is nil otherwise.
	Corruption error
}

// ReplayHead converts the write-ahead log of a stopped Prometheus in dir into blocks. It writes
// them below work, which it empties first and which the caller must remove. It does not modify dir,
// and needs about as much time and memory as Prometheus needed to start. Errors that a retry cannot
// resolve wrap imports.ErrRejected.
func ReplayHead(ctx context.Context, dir, work string) (Head, error) {
	head, err := replayHead(ctx, dir, work, memory.Unlimited)
	return head, markPermanent(err)
}

// markPermanent wraps an error from reading the old files in imports.ErrRejected, unless the cause
// is transient, such as a full disk.
func markPermanent(err error) error {
	transient := []error{
		syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, context.Canceled, context.DeadlineExceeded,
	}
	if err == nil || slices.ContainsFunc(transient, func(e error) bool { return errors.Is(err, e) }) {
		return err
	}
	return fmt.Errorf("%w: %w", imports.ErrRejected, err)
}

// replayHead fails with errNoMemory if the series bring the heap close to limit.
func replayHead(ctx context.Context, dir, work string, limit int64) (head Head, err error) {
	if err := os.RemoveAll(work); err != nil {
		return Head{}, err
	}
	for _, part := range headParts {
		if err := mirror(filepath.Join(dir, part), filepath.Join(work, part)); err != nil {
			return Head{}, err
		}
	}
	// The replay skips the samples that existing blocks contain. An unreadable block would keep
	// TSDB from opening, and without that block the replay merely yields more samples.
	var existing []string
	for _, block := range Blocks(dir) {
		name := filepath.Base(block)
		if mirror(block, filepath.Join(work, name)) == nil && canOpen(filepath.Join(work, name)) {
			existing = append(existing, name)
		} else if err := os.RemoveAll(filepath.Join(work, name)); err != nil {
			return Head{}, err
		}
	}
	guard := &replayGuard{ctx: ctx, limit: limit}
	db, losses, err := openRepaired(ctx, work, guard)
	if err != nil {
		return Head{}, guard.cause(fmt.Errorf("replay the write-ahead log: %w", err))
	}
	defer progress.Begin(ctx, "Writing the samples of the write-ahead log", 0, progress.Percent).End()
	if len(losses) > 0 {
		head.Corruption = fmt.Errorf("%w: %s", ErrCorruptWAL, strings.Join(losses, "; "))
	}
	if err := errors.Join(writeHead(ctx, db), db.Close()); err != nil {
		return Head{}, err
	}
	head.Blocks = slices.DeleteFunc(Blocks(work), func(block string) bool { return slices.Contains(existing, filepath.Base(block)) })
	return head, nil
}

func canOpen(block string) (ok bool) {
	defer func() { _ = recover() }() // TSDB panics on some corrupt files.
	b, err := blockfile.Open(block)
	return err == nil && b.Close() == nil
}

// chunkSegmentBytes is small because TSDB preallocates each segment, by default with 512 MiB.
const chunkSegmentBytes = 8 << 20

// openRepaired opens the TSDB in dir, and returns a description of the samples that it could not
// replay.
func openRepaired(ctx context.Context, dir string, guard *replayGuard) (db *tsdb.DB, losses []string, err error) {
	segments, _ := fs.Glob(os.DirFS(dir), "w[ab]l/[0-9]*") // Only fails for a malformed pattern.
	step := progress.Begin(ctx, "Replaying the write-ahead log of Prometheus", int64(len(segments)), "segments")
	defer step.End()
	o := tsdb.DefaultOptions()
	o.SeriesLifecycleCallback = guard
	o.RetentionDuration, o.NoLockfile = 0, true
	o.MaxBlockChunkSegmentSize = chunkSegmentBytes
	// Keep everything that the log may hold: start timestamps and out-of-order samples.
	o.EnableSTStorage, o.FloatChunkEncoding, o.EnableHistogramSTEncoding = true, chunkenc.EncXOR2, true
	o.OutOfOrderTimeWindow = (100 * 365 * 24 * time.Hour).Milliseconds()
	// TSDB truncates a corrupt log and opens successfully. It reveals the position only in a
	// warning.
	position := "at an unknown position"
	logger := slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.MessageKey && strings.HasSuffix(a.Value.String(), " segment loaded") {
			step.Add(1)
		}
		if err, ok := a.Value.Any().(error); ok {
			if c, ok := errors.AsType[*wlog.CorruptionErr](err); ok {
				position = fmt.Sprintf("at byte %d of %s (%v)", c.Offset, wlog.SegmentName(filepath.Base(c.Dir), c.Segment), c.Err)
			}
		}
		return a
	}}))
	for {
		metrics := prometheus.NewRegistry()
		if db, err = blockfile.OpenDB(dir, logger, metrics, *o); err != nil {
			return nil, nil, err
		}
		db.DisableCompactions()
		corruptions, orphans, err := replayCounters(metrics)
		if err == nil && corruptions == 0 {
			if orphans > 0 {
				losses = append(losses, fmt.Sprintf("%.0f samples belong to series whose labels are missing", orphans))
			}
			return db, losses, nil
		}
		// After repairing the WAL, TSDB skips the out-of-order log until it is opened again.
		losses = append(losses, "the samples are unreadable starting "+position)
		if err := errors.Join(err, db.Close()); err != nil {
			return nil, nil, err
		}
		if len(losses) > 2 { // Each of the two logs needs at most one repair.
			return nil, nil, fmt.Errorf("%w: %s", ErrCorruptWAL, strings.Join(losses, "; "))
		}
	}
}

// replayCounters returns the number of WAL repairs, and the number of samples that refer to an
// unknown series.
func replayCounters(metrics prometheus.Gatherer) (corruptions, orphans float64, err error) {
	families, err := metrics.Gather()
	for _, family := range families {
		for _, m := range family.GetMetric() {
			switch family.GetName() {
			case "prometheus_tsdb_wal_corruptions_total":
				corruptions += m.GetCounter().GetValue()
			case "prometheus_tsdb_wal_replay_unknown_refs_total":
				if kind := m.GetLabel()[0].GetValue(); kind == "samples" || kind == "histograms" {
					orphans += m.GetCounter().GetValue()
				}
			}
		}
	}
	return corruptions, orphans, err
}

// writeHead writes the samples in memory to new blocks in the directory of db. TSDB's own compaction
// would bring back the deleted out-of-order samples, which Prometheus hides from queries.
func writeHead(ctx context.Context, db *tsdb.DB) error {
	head := db.Head()
	late, err := tsdb.NewOOOCompactionHead(ctx, head)
	if err != nil {
		return fmt.Errorf("read the out-of-order samples: %w", err)
	}
	for from := late.MinTime(); from <= late.MaxTime(); {
		end := (compaction.Window(from, compaction.Partition) + 1) * compaction.Partition
		part := withHeadTombstones{late.CloneForTimeRange(from, end-1), head}
		if err := writeBlock(ctx, db.Dir(), part, from, end-1); err != nil {
			return fmt.Errorf("write the out-of-order samples: %w", err)
		}
		from = end
	}
	mint, maxt := head.MinTime(), head.MaxTime()
	if head.NumSeries() == 0 || mint > maxt {
		return nil
	}
	if err := writeBlock(ctx, db.Dir(), tsdb.NewRangeHead(head, mint, maxt), mint, maxt); err != nil {
		return fmt.Errorf("write the samples of the write-ahead log: %w", err)
	}
	return nil
}

// withHeadTombstones applies the deletes of a head to a reader of its series.
type withHeadTombstones struct {
	tsdb.BlockReader
	head *tsdb.Head
}

// Tombstones implements tsdb.BlockReader.
func (b withHeadTombstones) Tombstones() (tombstones.Reader, error) { return b.head.Tombstones() }

// writeBlock writes the samples of b in a closed range, if it has any, to a new block under parent.
// It encodes them again, so that older versions of Prometheus can read a block that has no start
// timestamps.
func writeBlock(ctx context.Context, parent string, b tsdb.BlockReader, mint, maxt int64) error {
	q, err := blockfile.NewQuerier(b, mint, maxt)
	if err != nil {
		return err
	}
	id := ulid.Make()
	meta := tsdb.BlockMeta{ULID: id, MinTime: mint, MaxTime: maxt + 1, Compaction: tsdb.BlockMetaCompaction{Level: 1, Sources: []ulid.ULID{id}}}
	// The index of the out-of-order samples supports no other matcher.
	allSeries := labels.MustNewMatcher(labels.MatchEqual, "", "")
	_, err = blocks.Write(ctx, filepath.Join(parent, id.String()), meta, func() storage.SeriesSet { return q.Select(ctx, true, nil, allSeries) })
	return errors.Join(err, q.Close())
}
