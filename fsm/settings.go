// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// Settings returns the replicated settings.
func (f *FSM) Settings() entry.Settings { return *f.replicated.settings.Load() }

func (f *FSM) applySettings(s entry.Settings) error {
	if err := f.decoder.checkLevel(s); err != nil {
		return err
	}
	if old := f.replicated.settings.Load(); old.ClusterID != "" {
		s.ClusterID = old.ClusterID
	}
	f.convertState(s)
	f.replicated.settings.Store(&s)
	f.replicated.exemplars.Resize(s.MaxExemplars)
	f.replicated.minValidTime = f.lowestValidTime()
	return nil
}

// RenameCluster changes the cluster ID, which no log entry can do. It is used by forced recovery,
// when a node continues without the other members. It must be called from the apply goroutine.
func (f *FSM) RenameCluster(id string) {
	s := f.Settings()
	s.ClusterID = id
	f.replicated.settings.Store(&s)
}
