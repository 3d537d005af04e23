// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
	"github.com/deucaliondb/deucalion/monitor/island/localdb"
	own "github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// mergeRequest is what the leader asks of a former island.
type mergeRequest struct {
	// term fences the writes.
	term uint64
	from int64 // The start of the oldest window to merge.
	// skipFailed leaves out the failed scrapes, and keeps the windows for another request.
	skipFailed bool
}

// mergeSamples imports the samples that the cluster lacks, one window at a time and the newest
// first. It deletes the local store after its last window. It is idempotent, because it skips existing
// samples. The imports take effect only in req.term, because the next leader may let another
// node merge the same window.
func (i *Island) mergeSamples(ctx context.Context, req mergeRequest) error {
	select {
	case i.merging <- struct{}{}:
		defer func() { <-i.merging }()
	case <-ctx.Done():
		return ctx.Err()
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(i.ctx, cancel)()
	s := i.store.Load()
	if s == nil {
		return nil
	}
	entries := s.entries.Load()
	if i.active.Load() != nil {
		return errNotYet
	}
	if err := i.prepareMerge(ctx, s, req); err != nil {
		return err
	}
	oldest, newest := s.db.Bounds()
	if oldest > newest {
		return i.recordMerged(s, entries, 0, true)
	}
	latest := min(newest, time.Now().UnixMilli())
	oldest = max(oldest, latest-localdb.Retention.Milliseconds())
	end := min(s.db.MergedFrom(), newest+s.db.Writers.Reach()+1)
	for from := localdb.WindowOf(min(end-1, latest)); from >= req.from; from, end = from-localdb.Window.Milliseconds(), from {
		err := i.mergeWindow(ctx, s, from, end-1, req)
		isLast := from <= oldest
		if err == nil && !req.skipFailed {
			err = i.recordMerged(s, entries, from, isLast)
		}
		if err != nil || isLast {
			return err
		}
	}
	return nil
}

// prepareMerge makes the samples of the cluster and of s final, so that they can be compared.
func (i *Island) prepareMerge(ctx context.Context, s *store, req mergeRequest) error {
	if err := i.catchUp(ctx); err != nil {
		return err
	}
	err := s.db.Complete()
	if err != nil || s.db.MergedFrom() != localdb.NothingMerged {
		return err
	}
	const failure = "Cannot pass the last writes of island mode to the leader; some series may get no stale markers"
	i.reportFailure(ctx, failure, errors.Join(i.handOverRuleSeries(ctx, req.term, s, req.skipFailed), i.handOverScrapes(ctx, req.term, s)))
	s.awaitScrapes(ctx) // Their samples would otherwise be deleted with the store.
	i.reportFailure(ctx, failure, i.handOverScrapes(ctx, req.term, s))
	return errors.Join(i.catchUp(ctx), s.db.Complete())
}

// newFilter returns a filter for the samples of s in a closed range.
func (i *Island) newFilter(s *store, o writers.FilterOptions) (*writers.Filter, error) {
	r, err := i.currentRecord()
	if err != nil {
		return nil, err
	}
	for _, x := range r.Outages {
		o.Outages = append(o.Outages, x.timestamps())
	}
	o.Now, o.Newest = time.Now().UnixMilli(), time.Now().Add(peers.MaxAhead).UnixMilli()
	o.ClusterTargets = i.opts.FSM.ScrapedTargets
	return writers.NewFilter(&s.db.Writers, s.db, i.opts.FSM.ExactQueryable(), o)
}

// mergeWindow imports the missing samples in a closed range.
func (i *Island) mergeWindow(ctx context.Context, s *store, mint, maxt int64, req mergeRequest) error {
	dir := filepath.Join(i.dir(), "fill")
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	lastDelete := s.db.LastDelete()
	pacer := fsm.NewPacer(false) // The merge must not slow a cluster that has just recovered.
	tracker := i.mergeProgress.begin(mint, maxt)
	ctx = progress.With(ctx, tracker)
	step := func() {
		tracker.Tick()
		_ = pacer.Step(ctx) // The filter checks ctx itself.
	}
	filter, err := i.newFilter(s, writers.FilterOptions{Mint: mint, Maxt: maxt, Final: !req.skipFailed, Step: step})
	if err != nil {
		return err
	}
	_, deletesKnown := i.opts.FSM.DeletesAfter(lastDelete)
	block := s.db.BlockOf(mint, maxt)
	canLink := false
	if block != "" && deletesKnown {
		canLink, err = filter.KeepsAll(ctx)
	}
	if err == nil && !canLink {
		// Without the budget, a window that does not fit would stop the writes at every attempt.
		err = s.db.WithSpace(ctx, func(ctx context.Context) (err error) {
			block, err = writeMissing(ctx, filter, dir)
			return err
		})
	}
	switch err = errors.Join(err, filter.Close()); {
	case err != nil, block == "":
	case deletesKnown:
		err = i.importMissing(ctx, req.term, block, lastDelete)
	case !req.skipFailed:
		err = i.setAside(s, block)
	}
	if errors.Is(err, own.ErrImport) {
		s.db.ReportCorrupt(block)
	}
	if err == nil && filter.Future > 0 && !req.skipFailed {
		i.dropped.Add(float64(filter.Future))
		i.logger.Warn("Dropped samples of island mode whose timestamps are in the future; check the clocks", "samples", filter.Future)
	}
	return err
}

// writeMissing writes the samples of f to a new block in dir. It returns "" if there are none.
func writeMissing(ctx context.Context, f *writers.Filter, dir string) (block string, _ error) {
	meta := tsdb.BlockMeta{ULID: ulid.Make(), MinTime: f.Mint, MaxTime: f.Maxt + 1}
	block = filepath.Join(dir, meta.ULID.String())
	pass := 0
	meta, err := blocks.Write(ctx, block, meta, func() storage.SeriesSet {
		pass++
		sorted := pass > 1 // A sort cannot be paced, and the first pass only collects symbols.
		return f.Select(ctx, sorted, localdb.AllSeries)
	})
	if err != nil || meta.Stats.NumSamples == 0 {
		return "", err
	}
	meta.MinTime, meta.MaxTime = f.Selected.From, f.Selected.To+1 // The window can end in the future.
	return block, blocks.WriteMeta(block, meta)
}

func (i *Island) importMissing(ctx context.Context, term uint64, block string, lastDelete uint64) error {
	// As a batch, a window that the retention has expired counts as merged.
	report, err := i.opts.Imports.ImportBlocks(ctx, imports.Options{Batch: &imports.Batch{}, DeletesApplied: &lastDelete, Term: term}, block)
	// After an error that follows the commit, the next attempt finds no missing samples to offer.
	isCommitted := report != nil && report.Index > 0
	if !isCommitted {
		return err
	}
	i.mergedSamples.Add(float64(report.Samples))
	i.logger.Info("Merged samples that this node collected in island mode", "samples", report.Samples, "expired", report.Expired)
	i.offerMerged(block, lastDelete)
	return err
}

// catchUp waits until this node has all committed samples. It gives up soon, because a node with a
// full disk may never get there, and the other islands wait for their turn.
func (i *Island) catchUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	index, err := i.opts.Cluster.Requests.ReadIndex(ctx)
	if err == nil {
		err = i.opts.FSM.Wait(ctx, index)
	}
	if err != nil {
		return fmt.Errorf("catch up with the leader: %w", err)
	}
	return nil
}

// recordMerged releases the samples from the given time on, or the whole store after its last window.
// It fails if the node has entered island mode again since s.entries had the given value.
func (i *Island) recordMerged(s *store, entries, from int64, isLast bool) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if s.entries.Load() != entries {
		return errNotYet
	}
	if !isLast {
		s.db.SetMergedFrom(from)
		return nil
	}
	i.store.Store(nil)
	defer i.releaseDeletes()
	return errors.Join(s.close(), durable.RemoveAll(i.dir()))
}
