// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"context"
	"fmt"

	"github.com/deucaliondb/deucalion/cluster/config"
)

// Newest implements configpush.Local.
func (p *Pushed) Newest() config.Version {
	history, _ := config.ReadHistory(p.state) // An unreadable history must not block an override.
	unpacked := p.dir.Version()
	if unpacked > history.Current().Number {
		// The node has restarted, and cannot apply the end of its log without a leader.
		return config.Version{Number: unpacked}
	}
	return history.Current().Version
}

// Override implements configpush.Local.
func (p *Pushed) Override(ctx context.Context, version uint64, files config.Bundle) error {
	if err := p.awaitStart(ctx); err != nil {
		return err
	}
	p.loading.Lock()
	defer p.loading.Unlock()
	defer p.prune()
	r := p.reloader
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := p.dir.Override(version, files, func() error { return r.reloadLocked(nil) }); err != nil {
		return fmt.Errorf("cannot load the files: %w", relativeTo(p.dir.Current(), err))
	}
	return p.record(nil)
}

// runsOverride reports whether this node runs files that were pushed without a quorum.
func (p *Pushed) runsOverride() bool { return !p.reloader.Config().Absent && p.dir.IsOverride() }
