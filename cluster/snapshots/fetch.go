// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshots

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/files"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/testkit/fault"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// fetch is the catch-up to one offer. Used by one goroutine.
type fetch struct {
	*Fetcher
	offer  *offer
	status *Progress // protected by Fetcher.mu
	start  time.Time
	logged time.Time    // when the log was told how far it is
	unpin  func() error // releases the base
}

// run brings everything here. It may be called again after any error, also by another process: what has come is not fetched again.
// It gives up when the source does not have the snapshot any more, or sends a file that is wrong, or when nothing has come for patience.
func (f *fetch) run(ctx context.Context) error {
	holding, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { f.hold(holding) })
	defer wg.Wait()
	defer cancel()
	if err := f.begin(); err != nil {
		return err
	}
	state := f.offer.manifest.State
	if err := f.room(state.Size, f.stageDir(f.offer)); err != nil {
		return err
	}
	if err := f.source().Fetch(ctx, state.Path, state, f.statePath(), f.received); err != nil {
		return err
	}
	plan, err := f.makePlan(ctx)
	if err != nil {
		return err
	}
	err = f.source().FetchBlocks(ctx, blocksName, plan.Fetch, f.blocksDir(), func(n int, have int64) { f.received(n, state.Size+have) })
	if err != nil {
		return err
	}
	fault.Point(fault.CatchUpFetched)
	return f.assemble(ctx, plan)
}

// hold keeps the source's snapshot where it is until ctx ends: between two files there may be minutes, in which this node reads
// all of its own.
func (f *fetch) hold(ctx context.Context) {
	state := f.offer.manifest.State
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(keep / 4):
		}
		if err := f.source().Touch(ctx, state.Path, state.Size); err != nil && ctx.Err() == nil {
			f.logger.Debug("The offered snapshot may go away", "err", err)
		}
	}
}

// source is where the offered snapshot is.
func (f *fetch) source() files.Source {
	return files.Source{
		From: f.from, Node: f.offer.Node, Kind: Kind, ID: f.offer.Snapshot, Patience: patience,
		Failed: func(err error, wait time.Duration) {
			f.metrics.failures.Inc()
			f.tell(func(p *Progress) { p.Err = err.Error() })
			f.logger.Warn("Catch-up interrupted, going on where it was", append(f.args(), "err", err, "wait", wait)...)
		},
	}
}

// received notes n more bytes, which make it have long.
func (f *fetch) received(n int, have int64) {
	f.tell(func(p *Progress) {
		p.FetchedBytes = have
		if n > 0 {
			p.Err = ""
		}
	})
	if n == 0 {
		return
	}
	f.metrics.fetched.Add(float64(n))
	if time.Since(f.logged) >= progressEvery {
		f.logged = time.Now()
		f.logger.Info("Catching up", f.args()...)
	}
	fault.Point(fault.CatchUpFetching)
}

func (f *fetch) statePath() string {
	return filepath.Join(f.stageDir(f.offer), f.offer.manifest.State.Path)
}

func (f *fetch) blocksDir() string { return filepath.Join(f.dir, blocksName) }

// begin makes the staging directory, or takes over that of an earlier attempt at the same offer.
func (f *fetch) begin() error {
	name := filepath.Join(f.stageDir(f.offer), offerName)
	b, err := os.ReadFile(name)
	if err == nil && bytes.Equal(b, f.offer.raw) || durable.Refused(err) {
		return err
	}
	if err := os.RemoveAll(f.stageDir(f.offer)); err != nil {
		return err
	}
	if err := os.MkdirAll(f.stageDir(f.offer), 0o755); err != nil {
		return err
	}
	return durable.ReplaceFile(name, f.offer.raw)
}

// makePlan decides what is fetched and what is kept.
func (f *fetch) makePlan(ctx context.Context) (*snapshot.CatchUp, error) {
	f.freshBase(ctx)
	base := f.openBase(ctx)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	plan, err := snapshot.PlanCatchUp(f.offer.manifest, f.statePath(), base)
	if err != nil {
		return nil, err
	}
	if err := f.clear(plan); err != nil {
		return nil, err
	}
	f.tell(func(p *Progress) {
		if base != nil && plan.Reason == "" {
			p.FromIndex = base.Index()
		}
		p.FetchBytes, p.KeptBytes = f.offer.manifest.State.Size+plan.FetchBytes(), plan.KeepBytes()
	})
	if err := f.room(plan.FetchBytes(), f.blocksDir()); err != nil {
		return nil, err
	}
	args := append(f.args(), "fetch_blocks", len(plan.Fetch), "keep_blocks", len(plan.Keep))
	if plan.Reason != "" {
		args = append(args, "nothing_kept_because", plan.Reason)
	}
	f.logger.Info("Too far behind for the log, catching up by a snapshot of another node", args...)
	return plan, nil
}

// clear removes what earlier fetches have left and this one does not want. It takes up room, and a block is linked with all that
// lies in its directory.
func (f *fetch) clear(plan *snapshot.CatchUp) error {
	wanted := make(map[string]bool)
	for _, b := range plan.Fetch {
		for _, x := range b.Files {
			name := filepath.Join(f.blocksDir(), b.ULID.String(), filepath.FromSlash(x.Path))
			wanted[name], wanted[files.PartOf(name, x)] = true, true
		}
	}
	err := filepath.WalkDir(f.blocksDir(), func(p string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || wanted[p] {
			return err
		}
		return os.Remove(p)
	})
	if errors.Is(err, fs.ErrNotExist) { // nothing was fetched before
		return nil
	}
	return err
}

// assemble puts the snapshot together. The rename marks it as complete.
func (f *fetch) assemble(ctx context.Context, plan *snapshot.CatchUp) error {
	dir := f.dataDir(f.offer)
	tmp := dir + durable.TmpSuffix
	if err := os.RemoveAll(tmp); err != nil {
		return err
	}
	if err := os.Mkdir(tmp, 0o755); err != nil {
		return err
	}
	if err := plan.Assemble(ctx, tmp, f.blocksDir(), f.statePath()); err != nil {
		return fmt.Errorf("assemble: %w", err)
	}
	if err := os.RemoveAll(dir); err != nil { // of an earlier process; it was the base
		return err
	}
	if err := os.Rename(tmp, dir); err != nil {
		return err
	}
	if err := durable.SyncDir(f.stageDir(f.offer)); err != nil {
		return err
	}
	f.metrics.kept.Add(float64(plan.KeepBytes()))
	f.logger.Info("Everything is here, waiting for the leader to install it", f.args()...)
	return nil
}
