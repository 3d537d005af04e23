// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// backfillMargin is how far the retention cutoff is expected to advance during an import. If it
// advances further, uploadRemainder uploads the difference afterward.
const backfillMargin = 6 * time.Hour

// SetBackfillUploader registers put, which uploads samples that are too old for the local retention
// to long-term storage. put must store the samples of the block in dir that are older than before.
// SetBackfillUploader must be called before the first import.
func (m *Importer) SetBackfillUploader(put func(ctx context.Context, dir string, before int64) error) {
	m.uploadOld = put
}

// backfillBoundary returns the timestamp before which imported samples must be uploaded, because
// the members will soon drop them. It first applies all committed entries, so that earlier
// deletions do not affect the import.
func (m *Importer) backfillBoundary(ctx context.Context) (int64, error) {
	// Catch up even without a bucket: a stale cutoff may be higher than the current one.
	if _, err := m.catchUp(ctx); err != nil {
		return 0, err
	}
	return m.fsm.Cutoff() + backfillMargin.Milliseconds(), nil
}

// catchUp waits until all committed entries are applied locally and returns the read index.
func (m *Importer) catchUp(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	index, err := m.cluster.ReadIndex(ctx)
	if err == nil {
		err = m.fsm.Wait(ctx, index)
	}
	return index, err
}

// uploadRemainder uploads the samples that expired during the import, if the cutoff has advanced
// past before, the boundary used for the first upload.
func (m *Importer) uploadRemainder(ctx context.Context, x entry.Import, before int64) error {
	now := m.fsm.Cutoff()
	if m.uploadOld == nil || now <= before {
		return nil
	}
	for _, b := range x.Blocks {
		if b.MinTime < now {
			if err := m.uploadOld(ctx, b.Dir(m.path(x.ID)), now+backfillMargin.Milliseconds()); err != nil {
				return err
			}
		}
	}
	return nil
}
