// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// An offer is a block that this node has merged after island mode, and keeps for the endpoints. The
// leader reads it, and sends it before the live samples (outage.go, outage_return.go). Once the
// position of an endpoint has passed the merge, as it does if the merge is slow, the node sends the
// rest itself (offer_send.go).
//
// An offer survives a restart. It ends early if a tombstone cleanup follows a delete of its time, or
// for one of the other reasons below.

const (
	// offerLifetime is how long an offer waits for an endpoint. Prometheus's write-ahead log covers
	// about as long a failure.
	offerLifetime = 2 * time.Hour
	// maxOffers exceeds the number of two-hour windows in the local store of an island.
	maxOffers = 1024
)

// The reasons for which an offer ends early.
var (
	errOfferExpired   = fmt.Errorf("the endpoint has not taken the samples within %s", offerLifetime)
	errOfferNoSpace   = errors.New("the node needs the disk space")
	errTooManyOffers  = errors.New("too many blocks are waiting")
	errDeletesUnknown = errors.New("the cluster no longer knows the deletes since the merge")
)

// offer is a block of merged samples that has not reached all endpoints yet. Its fields, other
// than block, are constant once it is in Shipper.offers.
type offer struct {
	protocol.OfferTerms
	dir        string // Holds hard links to the files of the block.
	meta       tsdb.BlockMeta
	bytes      int64
	deliveries map[string]*delivery // By endpoint ID.
	block      lazyBlock
}

// delivery is the state of an offer for one endpoint.
type delivery struct {
	progress atomic.Pointer[protocol.OfferProgress]
	done     chan struct{} // Closed when the offer is over for the endpoint.
}

func (o *offer) addDelivery(id string, p protocol.OfferProgress) {
	d := &delivery{done: make(chan struct{})}
	d.progress.Store(&p)
	o.deliveries[id] = d
}

// Offer sends the samples of a TSDB block to the agreed endpoints. The block must have been imported,
// and must reflect the deletes up to the log index lastDelete. Offer may be called on any node. It
// hard-links the block and returns at once. The samples that an endpoint does not get are counted and
// logged, and stay in the cluster.
func (s *Shipper) Offer(blockDir string, lastDelete uint64) {
	o := &offer{OfferTerms: protocol.OfferTerms{LastDelete: lastDelete, Deadline: time.Now().Add(offerLifetime)}, deliveries: map[string]*delivery{}}
	o.Index, _ = s.opts.FSM.Applied()
	agreed := rollout.Read(s.opts.FSM)[rollout.WriteRelabeling]
	var err error
	o.meta, err = blocks.ReadMeta(blockDir)
	for id, hash := range agreed {
		if hash != rollout.Removed {
			o.addDelivery(id, protocol.OfferProgress{From: o.meta.MinTime, Samples: int64(o.meta.Stats.NumSamples)})
		}
	}
	if len(o.deliveries) == 0 {
		return
	}
	if err == nil {
		err = o.link(blockDir, s.dir)
	}
	if err == nil {
		err = s.startOffer(o)
	}
	if err != nil {
		s.abandonOffer(o, err)
	}
}

// abandonOffer ends an offer that has not started.
func (s *Shipper) abandonOffer(o *offer, reason error) {
	s.removeLinks(o)
	for id, d := range o.deliveries {
		s.reportOffer(o, id, d.progress.Load().Samples, reason)
	}
}

// startOffer sends o in the background. After Stop, it leaves o to the next start.
func (s *Shipper) startOffer(o *offer) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.stopped != nil:
		return nil
	case len(s.offers) >= maxOffers:
		return errTooManyOffers
	}
	s.offers = append(s.offers, o)
	s.sending.Go(func() {
		isOver := s.runOffer(o)
		o.block.close()
		if isOver {
			s.removeLinks(o)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.offers = slices.DeleteFunc(s.offers, func(other *offer) bool { return other == o })
	})
	return nil
}

// runOffer sends o to all of its endpoints concurrently, so that none of them waits for another. It
// returns false if Stop has left a part of o to the next start.
func (s *Shipper) runOffer(o *offer) (isOver bool) {
	ctx, cancel := context.WithCancelCause(context.Background())
	defer context.AfterFunc(s.stopping, func() { cancel(cluster.ErrStopped) })()
	var watcher, senders sync.WaitGroup
	watcher.Go(func() {
		for ; ctx.Err() == nil; timeutil.Sleep(ctx, timeutil.Until(pollInterval)) {
			if err := s.checkOffer(o); err != nil {
				cancel(err)
			}
		}
	})
	var interrupted atomic.Bool
	for id, d := range o.deliveries {
		senders.Go(func() {
			defer close(d.done)
			s.awaitTurn(ctx, o, id)
			unsent, rejection, err := s.sendOffer(ctx, o, id)
			if errors.Is(err, cluster.ErrStopped) {
				interrupted.Store(true)
				if unsent > 0 {
					s.reportOffer(o, id, unsent, rejection)
				}
				return
			}
			if err != nil {
				unsent += d.progress.Load().Samples
			}
			s.reportOffer(o, id, unsent, cmp.Or(err, rejection))
			_ = os.Remove(o.marker(id)) // removeLinks tries again, and reports a failure.
		})
	}
	senders.Wait()
	cancel(nil)
	watcher.Wait()
	return !interrupted.Load()
}

// checkOffer returns an error if o must be given up.
func (s *Shipper) checkOffer(o *offer) error {
	pinned := o.bytes
	for _, earlier := range s.offersBefore(o) {
		pinned += earlier.bytes
	}
	_, deletesKnown := s.opts.FSM.DeletesAfter(o.LastDelete)
	switch {
	case time.Now().After(o.Deadline):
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
		if d, ok := earlier.deliveries[id]; ok {
			select {
			case <-d.done:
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
			s.metrics.dropped.WithLabelValues(name).Add(float64(unsent))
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
		logger = logger.With("remedy", "give the endpoint an out-of-order window that covers the time for which a node was cut off")
	}
	logger.Warn("Remote-write endpoint did not get all merged samples of island mode")
}
