// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/store"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// blockTask identifies the work of one task on one block. It is a key of leader.notBefore.
type blockTask struct {
	task  string
	block ulid.ULID
}

// due reports whether a task or blockTask may run now.
func (l *leader) due(key any) bool {
	if time.Now().Before(l.notBefore[key]) {
		return false
	}
	delete(l.notBefore, key)
	return true
}

// delay keeps a task or blockTask from running for d.
func (l *leader) delay(key any, d time.Duration) { l.notBefore[key] = time.Now().Add(d) }

// version identifies a state of the catalog and the upload position.
type version struct {
	outdated <-chan struct{}
	until    int64
	at       time.Time
}

func (l *leader) version() version {
	return version{l.opts.FSM.Changed(kv.History.Prefix()), UploadPosition(l.opts.FSM), time.Now()}
}

// maxRest is how long a resting task can miss a change of its other inputs, such as the disk size.
const maxRest = time.Minute

// rest suspends the running task until the catalog changes, because searching all blocks for work at
// every poll would cost more with each year.
func (l *leader) rest(task string) { l.resting[task] = l.current }

func (l *leader) rests(task string) bool {
	v := l.resting[task]
	select {
	case <-v.outdated:
		return false
	default:
		return time.Since(v.at) < maxRest && v.until == UploadPosition(l.opts.FSM)
	}
}

// pruneRetries forgets the delays that have passed, and the failures of blocks that are gone.
func (l *leader) pruneRetries() {
	maps.DeleteFunc(l.notBefore, func(_ any, t time.Time) bool { return t.Before(time.Now()) })
	maps.DeleteFunc(l.failedAt, func(id ulid.ULID, _ time.Time) bool { return l.listing.seen[id] == nil })
}

// blockFailed delays the retry of a task. If the error suggests corruption, it also requests a
// verification of the blocks. It returns err, joined with any error from that request.
func (l *leader) blockFailed(term context.Context, key blockTask, err error, blocks ...bucket.Block) error {
	l.failedAt[key.block] = time.Now()
	if l.delay(key, retryDelay(err)); !mayBeCorrupt(err) || isArchived(err) || term.Err() != nil {
		return err
	}
	l.delay(key, listInterval) // Retry less often, because a verification downloads the blocks.
	var ids []ulid.ULID
	for _, b := range blocks {
		ids = append(ids, b.ULID)
	}
	return errors.Join(err, put(term, l.writer, l.term, requestVerification(ids...)))
}

// retryDelay returns how long a task leaves a block alone after an error.
func retryDelay(err error) time.Duration {
	if isArchived(err) {
		return probeInterval // A restore from the archive takes hours.
	}
	return retryInterval
}

// isArchived reports whether a request failed because the object is in an archive tier.
func isArchived(err error) bool {
	var e progress.ArchiveReporter
	return errors.As(err, &e) && e.Archived()
}

// compareLastFailure orders blocks by the time of their last failure, so that blocks whose requests
// hang do not starve the others.
func (l *leader) compareLastFailure(a, b ulid.ULID) int { return l.failedAt[a].Compare(l.failedAt[b]) }

// mayBeCorrupt reports whether a read failed for a reason other than an unreachable bucket.
func mayBeCorrupt(err error) bool {
	var read readError
	return errors.Is(err, store.ErrCorrupt) || errors.As(err, &read) && !errors.Is(err, store.ErrUnavailable)
}

// readError is a failure to build a block from its inputs.
type readError struct{ error }

func (e readError) Unwrap() error { return e.error }
