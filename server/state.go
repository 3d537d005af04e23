// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"errors"
	"fmt"

	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/migrate"
	"github.com/deucaliondb/deucalion/history/store"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage"
)

// State is the local copy of the replicated state.
type State struct {
	FSM *fsm.FSM

	snapshots *snapshotstore.Store
	head      *migrate.Head // See migrate.Options.Head.
	// bucketCache is set by OpenLongTerm. It is closed together with the FSM, because leader tasks
	// use both until the cluster has shut down.
	bucketCache *store.Store
}

// OpenState opens the state machine and restores the newest Raft snapshot into it. With
// startTimestamps, the start timestamps of samples are stored.
func OpenState(env Env, opts storage.Options, startTimestamps bool) (*State, error) {
	removeScratch(env)
	if err := rescueForeignBlocks(env); err != nil {
		return nil, err
	}
	ctx := progress.With(context.Background(), env.Progress)
	head := migrate.ReplayEarly(ctx, env.Dir, env.ComponentLogger("adopt"))
	store, err := snapshotstore.OpenContext(ctx, env.Dir, env.Logger)
	if err != nil {
		return nil, fmt.Errorf("open snapshots: %w", err)
	}
	f, err := fsm.Open(fsm.Options{
		Dir: env.Dir, Storage: opts, StartTimestamps: startTimestamps, Memory: env.Memory, Level: env.FormatLevel,
		Logger: env.ComponentLogger("fsm"), Registerer: env.Registerer,
	}, "")
	if err != nil {
		return nil, err
	}
	s := &State{FSM: f, snapshots: store, head: head}
	env.Shutdown.Defer(s.close)
	// Restoring starts compactions, but only cluster.Open knows how much space they must leave.
	f.Storage().DiskBudget().Pause()
	if err := store.RestoreContext(ctx, f); err != nil {
		return nil, err
	}
	return s, nil
}

func (s *State) close() error {
	var err error
	if s.bucketCache != nil {
		err = s.bucketCache.Close()
	}
	return errors.Join(err, s.FSM.Close())
}
