// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// oldMargin is how far the retention may go on while a block is imported. If it goes further, the rest is kept afterwards.
const oldMargin = 6 * time.Hour

// KeepOld has put store the samples before a time of the block in a directory: those that the members would drop at once. It is called before the first import.
func (m *Importer) KeepOld(put func(ctx context.Context, dir string, before int64) error) {
	m.old = put
}

// oldBefore is up to when samples are old now: the members drop them soon. All that is committed is applied here then, so what was deleted
// before the import does not concern it.
func (m *Importer) oldBefore(ctx context.Context) (int64, error) {
	// Catch up even without a bucket: a stale cutoff may be higher than the current one.
	if _, err := m.catchUp(ctx); err != nil {
		return 0, err
	}
	return m.fsm.Cutoff() + oldMargin.Milliseconds(), nil
}

// catchUp returns the index of all that is committed when it is applied here.
func (m *Importer) catchUp(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	index, err := m.cluster.ReadIndex(ctx)
	if err == nil {
		err = m.fsm.Wait(ctx, index)
	}
	return index, err
}

// keepRest stores what the members have dropped of an import since before was the time up to which samples were old.
func (m *Importer) keepRest(ctx context.Context, x entry.Import, before int64) error {
	now := m.fsm.Cutoff()
	if m.old == nil || now <= before {
		return nil
	}
	for _, b := range x.Blocks {
		if b.MinTime < now {
			if err := m.old(ctx, b.Dir(m.path(x.ID)), now+oldMargin.Milliseconds()); err != nil {
				return err
			}
		}
	}
	return nil
}
