// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm/digest"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

const (
	// mergeBlockDuration is the time range of each block that a merge imports.
	mergeBlockDuration = 2 * time.Hour
	// outageMargin extends a recorded outage at both ends, because the recorded times are
	// approximate and scrapes resume one by one.
	outageMargin = 15 * time.Second
)

// mergeSamples imports the samples that this node collected during outages and that the cluster
// lacks, and then deletes the local store. It is idempotent, because it skips existing samples.
// With skipFailed, it leaves out the failed scrapes, and keeps the store for another call.
//
// Without hurry, the search for those samples is paced, so that it does not slow a cluster that has
// just recovered. The imports take effect only in the term of ctx, because the next leader may let
// another node merge the same samples.
func (i *Island) mergeSamples(ctx context.Context, hurry, skipFailed bool) error {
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
	if err := i.catchUp(ctx); err != nil {
		return err
	}
	r, err := i.readRecord()
	if err != nil {
		return err
	}
	err = i.handOverRuleSeries(ctx, s, r.latestOutages(), skipFailed)
	i.reportFailure(ctx, "Cannot pass the rule series of island mode to the leader; some may get no stale markers", err)
	s.awaitScrapes(ctx) // Their samples would otherwise be deleted with the store.
	dir := filepath.Join(i.dir(), "fill")
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := i.complete(s); err != nil {
		return err
	}
	lastDelete := s.lastDelete.Load()
	oldest, newest := s.db.bounds()
	pacer := digest.NewPacer(hurry) // Not earlier, because it would count the waits above as work.
	var blocks []string
	for _, o := range r.Outages {
		mint := o.mint(s.episodeStarts())
		for from := max(mint, oldest); from < o.maxt() && from <= newest; from += mergeBlockDuration.Milliseconds() {
			to := min(from+mergeBlockDuration.Milliseconds(), o.maxt()) - 1
			block := filepath.Join(dir, strconv.Itoa(len(blocks)))
			// Without the budget, a merge that does not fit would stop the writes at every attempt.
			err := i.withSpace(ctx, s, func(ctx context.Context) error {
				wrote, err := s.writeMissing(ctx, i.opts.FSM, block, from, to, pacer, skipFailed)
				if wrote {
					blocks = append(blocks, block)
				}
				return err
			})
			if err != nil {
				return err
			}
		}
	}
	_, deletesKnown := i.opts.FSM.DeletesAfter(lastDelete)
	switch {
	case len(blocks) == 0:
	case deletesKnown:
		err = i.importMissing(imports.WithDeletesApplied(ctx, lastDelete), blocks)
	case !skipFailed:
		err = i.setAside(dir, blocks)
	}
	if err != nil || skipFailed {
		return err
	}
	return i.deleteStore(s)
}

func (i *Island) importMissing(ctx context.Context, blocks []string) error {
	report, err := i.opts.Imports.ImportBlocks(ctx, blocks...)
	if err != nil {
		return err
	}
	i.mergedSamples.Add(float64(report.Samples))
	// Endpoints already have newer samples of these series, and most would reject older ones.
	if _, hasEndpoints := i.opts.FSM.MinSendPosition(); hasEndpoints {
		i.unsent.Add(float64(report.Samples))
		i.logger.Warn("Samples merged after island mode are not sent to remote_write endpoints, which have a gap", "samples", report.Samples)
	}
	i.logger.Info("Merged the samples that this node collected during quorum loss",
		"samples", report.Samples, "blocks", len(report.Blocks))
	return nil
}

// catchUp waits until this node has all committed samples. It gives up soon, because a node with a
// full disk may never get there, and the other islands wait for their turn.
func (i *Island) catchUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	index, err := i.opts.Cluster.ReadIndex(ctx)
	if err == nil {
		err = i.opts.FSM.Wait(ctx, index)
	}
	if err != nil {
		return fmt.Errorf("catch up with the leader: %w", err)
	}
	return nil
}

// deleteStore closes and deletes the local store, unless the node is in island mode again.
func (i *Island) deleteStore(s *store) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	isIslandAgain := i.active.Load() != nil
	if isIslandAgain {
		return nil
	}
	i.store.Store(nil)
	defer i.releaseDeletes()
	return errors.Join(s.close(), durable.RemoveAll(i.dir()))
}
