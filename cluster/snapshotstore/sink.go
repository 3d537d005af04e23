// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// Create implements raft.SnapshotStore. The snapshot is not visible until the sink is closed.
func (s *Store) Create(version raft.SnapshotVersion, index, term uint64, conf raft.Configuration,
	confIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	if version != 1 {
		return nil, fmt.Errorf("unsupported snapshot version %d", version)
	}
	k := &sink{store: s}
	k.meta.Raft = raft.SnapshotMeta{
		Version: version, Index: index, Term: term, Configuration: conf, ConfigurationIndex: confIndex,
	}
	msec := time.Now().UnixMilli()
	// The time orders the snapshots of one index, even if the clock was set back.
	if newest, ok := parseSnapshotID(s.NewestID()); ok && newest.index == index {
		msec = max(msec, newest.msec+1)
	}
	for ; ; msec++ {
		k.meta.Raft.ID = snapshotID{term: term, index: index, msec: msec}.String()
		k.dir = filepath.Join(s.dir, k.meta.Raft.ID) + durable.TmpSuffix
		if _, err := os.Stat(filepath.Join(s.dir, k.meta.Raft.ID)); err == nil {
			continue // Another snapshot was created in the same millisecond.
		}
		err := os.Mkdir(k.dir, 0o755)
		if errors.Is(err, os.ErrExist) {
			continue
		}
		if err != nil {
			// A node that waits for a snapshot writes nothing else that would reveal a failed disk.
			if s.onError != nil {
				s.onError(err)
			}
			return nil, err
		}
		return k, os.Mkdir(k.dataDir(), 0o755)
	}
}

// sink implements raft.SnapshotSink. Either Persist fills its data directory with a local snapshot,
// or Raft writes a leader's offer to it. It is not safe for concurrent use. Close and Cancel may be
// called repeatedly and in any order, as Raft does.
type sink struct {
	store *Store
	dir   string
	meta  storedSnapshot
	offer []byte // Encoded offer from the leader, if any.

	once sync.Once
	err  error
}

func (k *sink) ID() string { return k.meta.Raft.ID }

// dataDir returns the directory that receives the snapshot's files.
func (k *sink) dataDir() string { return filepath.Join(k.dir, dataName) }

// Write buffers a leader's offer.
func (k *sink) Write(p []byte) (int, error) {
	if len(k.offer)+len(p) > maxOffer {
		return 0, fmt.Errorf("%w: more than %d bytes", errBadOffer, maxOffer)
	}
	k.offer = append(k.offer, p...)
	return len(p), nil
}

// Close makes the snapshot durable and visible. Its data directory is already synced, so Close
// only writes meta.json and renames the snapshot into place.
//
// If the sink holds an offer that has not been downloaded yet, Close hands it to the Fetcher and
// returns ErrFetching, because Raft installs snapshots on its main loop, which must not wait for a
// download. The leader retries at least every ten seconds.
func (k *sink) Close() error {
	k.once.Do(func() {
		k.err = k.finish()
		if k.err != nil {
			if k.store.onError != nil {
				k.store.onError(k.err)
			}
			_ = os.RemoveAll(k.dir)
		}
	})
	return k.err
}

func (k *sink) finish() error {
	if k.offer != nil {
		err := k.installOffer()
		id := k.store.find(k.meta.Raft.Index, k.meta.Raft.Term)
		alreadyInstalled := id != "" && errors.Is(err, errInstalled)
		if alreadyInstalled {
			k.meta.Raft.ID = id // Raft opens the snapshot by this ID next.
			return os.RemoveAll(k.dir)
		}
		if err != nil {
			return err
		}
	}
	offer, err := k.store.offer(k.meta.Raft, k.dataDir())
	if err != nil {
		return err
	}
	if k.meta.manifest, err = snapshot.ReadManifest(k.dataDir()); err != nil {
		return err
	}
	k.meta.Raft.Size = int64(len(offer))
	meta, err := json.Marshal(k.meta)
	if err != nil {
		return err
	}
	if err := durable.ReplaceLine(filepath.Join(k.dir, metaName), meta); err != nil {
		return err
	}
	return k.store.publish(&k.meta, k.dir)
}

// installOffer moves the offered snapshot into dataDir if it has been downloaded.
func (k *sink) installOffer() error {
	o, err := parseOffer(k.offer)
	if err != nil {
		return err
	}
	if o.Index != k.meta.Raft.Index || o.Term != k.meta.Raft.Term {
		return fmt.Errorf("%w: offer has index %d, term %d, but the leader is installing index %d, term %d",
			errBadOffer, o.Index, o.Term, k.meta.Raft.Index, k.meta.Raft.Term)
	}
	if k.store.onOffer == nil {
		return fmt.Errorf("%w: no fetcher is registered", ErrFetching)
	}
	return k.store.onOffer(o, k.dataDir())
}

// Cancel deletes the snapshot unless Close has already been called.
func (k *sink) Cancel() error {
	var err error
	k.once.Do(func() {
		k.err = errors.New("snapshot was canceled")
		err = os.RemoveAll(k.dir)
	})
	return err
}

// Persist writes an FSM snapshot to a sink that was created by a Store.
func Persist(ctx context.Context, s *fsm.Snapshot, to raft.SnapshotSink) error {
	k, ok := to.(*sink)
	if !ok {
		return errors.New("sink was not created by this snapshot store")
	}
	id := k.store.NewestID()
	_, unpin, err := k.store.pin(id)
	if err != nil { // There is no snapshot yet, or it has just been removed.
		return s.Persist(ctx, k.dataDir())
	}
	defer func() {
		if err := unpin(); err != nil {
			k.store.logger.Error("Failed to remove old Raft snapshot", "err", err)
		}
	}()
	return s.PersistAfter(ctx, k.dataDir(), k.store.dataDir(id))
}
