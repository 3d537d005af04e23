// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"errors"
	"fmt"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/migrate"
	"github.com/deucaliondb/deucalion/history/store"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/server/reload"
)

// localState is the local copy of the replicated state.
type localState struct {
	FSM *fsm.FSM

	snapshots *snapshotstore.Store
	head      *migrate.Head // See migrate.Options.Head.
	// bucketCache is set by openLongTerm. It is closed together with the FSM, because leader tasks
	// use both until the cluster has shut down.
	bucketCache *store.Store
}

// openState opens the state machine, restores the newest Raft snapshot into it, and subscribes it
// to configuration changes.
func openState(env environment, cfg *Config, r *reload.Reloader) (*localState, error) {
	removeScratch(env)
	if err := rescueForeignBlocks(env); err != nil {
		return nil, err
	}
	ctx := progress.With(context.Background(), env.progress)
	head := migrate.ReplayEarly(ctx, env.dir, env.componentLogger("adopt"))
	store, err := snapshotstore.OpenContext(ctx, env.dir, env.logger)
	if err != nil {
		return nil, fmt.Errorf("open snapshots: %w", err)
	}
	f, err := fsm.Open(fsm.Options{
		Dir: env.dir, Storage: cfg.Storage.Options, StartTimestamps: cfg.Features.has("st-storage"),
		Memory: env.memory, Level: cfg.Hooks.FormatLevel,
		Logger: env.componentLogger("fsm"), Registerer: env.registerer,
	}, "")
	if err != nil {
		return nil, err
	}
	s := &localState{FSM: f, snapshots: store, head: head}
	env.shutdown.Defer(s.close)
	if cfg.Hooks.BeforeClose != nil {
		env.shutdown.DeferFunc(cfg.Hooks.BeforeClose)
	}
	// Restoring starts compactions, but only cluster.Open knows how much space they must leave.
	f.Storage().DiskBudget().Pause()
	if err := store.RestoreContext(ctx, f); err != nil {
		return nil, err
	}
	r.Subscribe("db_storage", func(c *config.Config) error {
		f.Storage().SetFloatEncoding(floatEncoding(c, cfg.Features))
		return nil
	})
	return s, nil
}

func (s *localState) close() error {
	var err error
	if s.bucketCache != nil {
		err = s.bucketCache.Close()
	}
	return errors.Join(err, s.FSM.Close())
}

// floatEncoding returns the encoding for the float chunks of new blocks. The configuration file
// takes precedence over the feature flags.
func floatEncoding(c *config.Config, f Features) chunkenc.Encoding {
	switch c.StorageConfig.TSDBConfig.ChunkEncoding.Floats {
	case config.FloatChunkEncodingXOR:
		return chunkenc.EncXOR
	case config.FloatChunkEncodingXOR2:
		return chunkenc.EncXOR2
	}
	if f.has("xor2-encoding") || f.has("st-storage") {
		return chunkenc.EncXOR2
	}
	return chunkenc.EncXOR
}
