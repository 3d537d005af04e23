// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/internal/config/rollout"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/internal/util/tick"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// An offer is sent with the same labels, relabeling and protocol as the live samples, through a
// queue of its own with min_shards shards, so that neither the live samples nor the merge wait for
// it.
//
//   - It waits until the endpoint has the log's samples from before the merge, which the endpoint
//     might otherwise reject. It also waits while the node is not ready, or lacks the agreed
//     write_relabel_configs.
//   - It continues after a rejected request, and retries while the endpoint is down or responds
//     with a 5xx status.
//   - After status 429, it leaves the rate limit to the live samples: it pauses if
//     retry_on_http_429 is set, and gives up otherwise.
//   - It omits deleted samples, and gives up if a tombstone cleanup follows the delete.
//   - After a crash, the next start counts all samples of a partly sent block as unsent.

const (
	// offerLifetime is how long an offer waits for an endpoint. Prometheus's write-ahead log covers
	// about as long a failure.
	offerLifetime = 2 * time.Hour
	// maxOffers exceeds the number of two-hour windows in the local store of an island.
	maxOffers = 1024
	// markerPrefix starts the name of each result of offer.marker.
	markerPrefix = "waiting-"
)

// The reasons for which an offer ends early.
var (
	errOfferExpired   = fmt.Errorf("the endpoint has not taken the samples within %s", offerLifetime)
	errOfferNoSpace   = errors.New("the node needs the disk space")
	errTooManyOffers  = errors.New("too many blocks are waiting")
	errOfferLost      = errors.New("the node crashed before it had sent them; the number is an upper bound")
	errDeletesUnknown = errors.New("the cluster no longer knows the deletes since the merge")
)

// offer is a block of merged samples that has not reached all endpoints yet. Its fields are constant
// once it is in Shipper.offers.
type offer struct {
	dir        string // Holds hard links to the files of the block.
	meta       tsdb.BlockMeta
	bytes      int64
	index      uint64 // A log index at which the block had been imported.
	lastDelete uint64 // The block reflects the deletes up to this log index.
	// done has a channel for each endpoint ID, which is closed when the offer is over for it.
	done map[string]chan struct{}
}

// Offer sends the samples of a TSDB block to the agreed endpoints. The block must have been imported,
// and must reflect the deletes up to the log index lastDelete. Offer may be called on any node. It
// hard-links the block and returns at once.
//
// The samples are older than the live ones, so only an endpoint with an out-of-order window takes
// them. Holding the live samples back instead would delay them by the whole merge. The samples that
// an endpoint does not get are counted and logged, and stay in the cluster.
func (s *Shipper) Offer(blockDir string, lastDelete uint64) {
	o := &offer{lastDelete: lastDelete, done: map[string]chan struct{}{}}
	o.index, _ = s.opts.FSM.Applied()
	for id, hash := range rollout.Read(s.opts.FSM)[rollout.WriteRelabeling] {
		if hash != rollout.Removed {
			o.done[id] = make(chan struct{})
		}
	}
	if len(o.done) == 0 {
		return
	}
	err := o.link(blockDir, s.dir)
	if err == nil {
		err = s.startOffer(o)
	}
	if err == nil {
		return
	}
	s.removeLinks(o)
	for id := range o.done {
		s.reportOffer(o, id, int64(o.meta.Stats.NumSamples), err)
	}
}

// link reads the block's metadata, and links its files into a new subdirectory of parent.
func (o *offer) link(blockDir, parent string) (err error) {
	if o.meta, err = blocks.ReadMeta(blockDir); err != nil {
		return err
	}
	files, err := imports.BlockFiles(blockDir)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(parent, 0o777); err != nil {
		return err
	}
	if o.dir, err = os.MkdirTemp(parent, "merged-"); err != nil {
		return err
	}
	for _, file := range files {
		if err := durable.Link(filepath.Join(blockDir, file), filepath.Join(o.dir, file)); err != nil {
			return err
		}
	}
	o.bytes = durable.Size(o.dir)
	for id := range o.done {
		if err := os.Mkdir(o.marker(id), 0o777); err != nil {
			return err
		}
	}
	return nil
}

// marker returns the path of an empty directory that exists until o is over for an endpoint.
func (o *offer) marker(id string) string {
	return filepath.Join(o.dir, fmt.Sprintf("%s%x", markerPrefix, xxhash.Sum64String(id)))
}

// reportLostOffers counts and logs the offers that a crash has left in s.dir.
func (s *Shipper) reportLostOffers() {
	entries, _ := os.ReadDir(s.dir) // The caller notices if it cannot remove the directory.
	for _, entry := range entries {
		dir := filepath.Join(s.dir, entry.Name())
		files, _ := os.ReadDir(dir)
		markers := slices.DeleteFunc(files, func(f os.DirEntry) bool { return !strings.HasPrefix(f.Name(), markerPrefix) })
		if len(markers) == 0 {
			continue
		}
		meta, err := blocks.ReadMeta(dir)
		unsent := meta.Stats.NumSamples * uint64(len(markers))
		s.metrics.unsent.Add(float64(unsent))
		s.opts.Logger.Warn("Remote-write endpoints did not get all merged samples of island mode",
			"endpoints", len(markers), "from", time.UnixMilli(meta.MinTime).UTC(), "to", time.UnixMilli(meta.MaxTime).UTC(),
			"unsent_samples", unsent, "err", errors.Join(errOfferLost, err))
	}
}

func (s *Shipper) removeLinks(o *offer) {
	if err := os.RemoveAll(o.dir); err != nil {
		s.opts.Logger.Warn("Cannot remove a block of merged samples; the next restart removes it", "dir", o.dir, "err", err)
	}
}

func (s *Shipper) startOffer(o *offer) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.stopped != nil:
		return cluster.ErrStopped
	case len(s.offers) >= maxOffers:
		return errTooManyOffers
	}
	s.offers = append(s.offers, o)
	s.sending.Go(func() {
		s.runOffer(o)
		s.removeLinks(o)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.offers = slices.DeleteFunc(s.offers, func(other *offer) bool { return other == o })
	})
	return nil
}

// runOffer sends o to all of its endpoints concurrently, so that none of them waits for another.
func (s *Shipper) runOffer(o *offer) {
	ctx, cancel := context.WithCancelCause(context.Background())
	defer context.AfterFunc(s.stopping, func() { cancel(cluster.ErrStopped) })()
	deadline := time.Now().Add(offerLifetime)
	var watcher, senders sync.WaitGroup
	watcher.Go(func() {
		for ; ctx.Err() == nil; cluster.Sleep(ctx, tick.Until(pollInterval)) {
			if err := s.checkOffer(o, deadline); err != nil {
				cancel(err)
			}
		}
	})
	for id, done := range o.done {
		senders.Go(func() {
			defer close(done)
			s.awaitTurn(ctx, o, id)
			unsent, err := s.sendOffer(ctx, o, id)
			s.reportOffer(o, id, unsent, err)
			_ = os.Remove(o.marker(id)) // removeLinks tries again, and reports a failure.
		})
	}
	senders.Wait()
	cancel(nil)
	watcher.Wait()
}

// checkOffer returns an error if o must be given up.
func (s *Shipper) checkOffer(o *offer, deadline time.Time) error {
	pinned := o.bytes
	for _, earlier := range s.offersBefore(o) {
		pinned += earlier.bytes
	}
	_, deletesKnown := s.opts.FSM.DeletesAfter(o.lastDelete)
	switch {
	case time.Now().After(deadline):
		return errOfferExpired
	case !deletesKnown: // A tombstone cleanup has made the cluster forget them, so the files must go too.
		return errDeletesUnknown
	// The links keep the blocks on disk after their compaction, and the import of the next window needs
	// about twice its size. The merge goes back in time, so this drops the oldest samples first. A node
	// can merge while its disk is still low, and no other node will offer those samples.
	case 2*pinned > s.opts.FSM.Storage().DiskBudget().SpareInReserve():
		return errOfferNoSpace
	}
	return nil
}

func (s *Shipper) offersBefore(o *offer) []*offer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.offers[:slices.Index(s.offers, o)])
}

// awaitTurn waits until the earlier offers are over for an endpoint, or until ctx is done.
func (s *Shipper) awaitTurn(ctx context.Context, o *offer, id string) {
	for _, earlier := range s.offersBefore(o) {
		if done, ok := earlier.done[id]; ok {
			select {
			case <-done:
			case <-ctx.Done():
			}
		}
	}
}

// reportOffer records the outcome of o for an endpoint. err is the reason for the unsent samples.
func (s *Shipper) reportOffer(o *offer, id string, unsent int64, err error) {
	name := id
	for _, e := range s.currentEndpoints() {
		if e.id == id {
			name = e.name
		}
	}
	logger := s.opts.Logger.With("remote_name", name,
		"from", time.UnixMilli(o.meta.MinTime).UTC(), "to", time.UnixMilli(o.meta.MaxTime).UTC())
	if unsent == 0 && err == nil {
		logger.Info("Sent the merged samples of island mode by remote write")
		return
	}
	s.metrics.unsent.Add(float64(unsent))
	logger = logger.With("unsent_samples", unsent, "err", err)
	if rejectsSamples(statusOf(err)) {
		logger = logger.With("remedy", "give the endpoint an out-of-order window that covers an outage")
	}
	logger.Warn("Remote-write endpoint did not get all merged samples of island mode")
}
