// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"
)

// cutoffMargin is how far the retention cutoff is expected to advance during an import. If it
// advances further, uploadRemainder uploads the difference afterward.
const cutoffMargin = 6 * time.Hour

var errChangesFull = errors.New("too many deletes and imports are waiting to be applied to object storage; check the bucket and retry")

// Upload asks long-term storage to store the samples of the block in Dir that are older than Before.
type Upload struct {
	Dir    string
	Before int64
	Term   uint64 // The fencing term for changes to the catalog.
	// CheckDeletes must be called each time the uploader has noted which deletes a new block will
	// claim to reflect. Its error ends the upload.
	CheckDeletes func() error
}

// SetBackfillUploader registers put for the samples that are too old for the local retention. It
// must be called before the first import.
func (m *Importer) SetBackfillUploader(put func(context.Context, Upload) error) { m.uploadOld = put }

func (j *preparation) upload(ctx context.Context, dir string, before int64) error {
	check := func() error { return j.checkDeletes(ctx, dir) }
	return j.uploadOld(ctx, Upload{Dir: dir, Before: before, Term: j.opts.Term, CheckDeletes: check})
}

// uploadBoundary returns the timestamp before which imported samples must be uploaded, because
// the members will soon drop them. It first applies all committed entries, so that earlier
// deletions do not affect the import. It fails if long-term storage cannot take further changes.
func (m *Importer) uploadBoundary(ctx context.Context) (int64, error) {
	// Catch up even without a bucket: a stale cutoff may be higher than the current one.
	if _, err := m.catchUp(ctx); err != nil {
		return 0, err
	}
	// Each import records a change. Too many would displace deletes that the bucket has yet to apply.
	if m.uploadOld != nil && m.fsm.ChangesFull() {
		return 0, errChangesFull
	}
	return m.fsm.Cutoff() + cutoffMargin.Milliseconds(), nil
}

// catchUp waits until all committed entries are applied locally and returns the read index.
func (m *Importer) catchUp(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	index, err := m.cluster.Requests.ReadIndex(ctx)
	if err == nil {
		err = m.fsm.Wait(ctx, index)
	}
	return index, err
}

// transfer sends the prepared blocks to the members and to the bucket. The members come first,
// because they may reject the import, and an upload cannot be undone.
func (j *preparation) transfer(ctx context.Context) error {
	if err := j.distribute(ctx, *j.entry); err != nil || len(j.old) == 0 {
		return err
	}
	for _, b := range j.old {
		dir := b.Dir(j.uploadDir)
		err := j.upload(ctx, dir, j.before)
		if err == nil {
			err = os.RemoveAll(dir)
		}
		if err != nil {
			return j.explainPartial(fmt.Errorf("node %s: %w", j.cluster.ID(), err))
		}
	}
	// The uploads may have outlasted orphanRetention. Members that still have the files fetch nothing.
	return j.explainPartial(j.distribute(ctx, *j.entry))
}

// explainPartial annotates an error that occurred after the uploads began.
func (j *preparation) explainPartial(err error) error {
	if err == nil || len(j.old) == 0 {
		return err
	}
	return fmt.Errorf("%w; the oldest samples may already be in object storage, and repeating the import adds the rest", err)
}

// uploadRemainder uploads the samples that expired during the import, if the cutoff has advanced
// past before, the boundary used for the first upload.
func (j *preparation) uploadRemainder(ctx context.Context, before int64) error {
	now := j.fsm.Cutoff()
	if j.uploadOld == nil || now <= before {
		return nil
	}
	for _, b := range j.entry.Blocks {
		if b.MinTime < now {
			if err := j.upload(ctx, b.Dir(j.path(j.entry.ID)), now+cutoffMargin.Milliseconds()); err != nil {
				return err
			}
		}
	}
	return nil
}
