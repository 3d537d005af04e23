// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ship

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/history/catalog"
)

// A leader with the wrong bucket, such as an unmounted directory, would upload where no other node
// can read, and retention would then drop the only copy. So every node looks for the owner record
// in its own bucket, and the leader writes blocks only where a majority finds that record.

const (
	sightingAttribute = "bucket"
	sightingInterval  = time.Minute
)

// sighting is the result of a node's latest search for an owner record.
type sighting struct {
	Record string `json:"record"`
	Found  bool   `json:"found"`
}

func (s *shipper) sighting() sighting {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sighted
}

func (s *shipper) setSighting(x sighting) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sighted = x
}

// watchRecord keeps this node's sighting up to date.
func (s *shipper) watchRecord(ctx context.Context) {
	var name string
	var next time.Time
	for ; ctx.Err() == nil; cluster.Sleep(ctx, pollInterval) {
		c, err := s.catalog.Get()
		if err != nil || c.Record == "" || c.Record == name && time.Now().Before(next) {
			continue
		}
		name = c.Record
		found := false
		b, err := s.open()
		if err == nil {
			found, err = b.Exists(ctx, name)
		}
		if next = time.Now().Add(retryInterval); found {
			next = time.Now().Add(sightingInterval)
		}
		if err == nil {
			s.setSighting(sighting{name, found})
		} else if ctx.Err() == nil {
			s.metrics.failures.Inc()
			s.opts.Logger.Warn("Cannot read the cluster's owner record in object storage, will retry", "err", err)
		}
	}
}

// sightings returns those of the voters that have a bucket, and the size of a majority.
func (s *shipper) sightings() (byNode map[string]sighting, majority int) {
	voters, reports := s.opts.Cluster.Voters(), s.opts.Cluster.Reports()
	byNode = map[string]sighting{}
	for _, id := range voters {
		var x sighting
		if r, ok := reports[id]; id == s.opts.Cluster.ID() {
			byNode[id] = s.sighting()
		} else if ok && r.Hear(sightingAttribute, &x) {
			byNode[id] = x
		}
	}
	return byNode, peers.Majority(len(voters))
}

func (s *shipper) majorityHasBucket() bool {
	all, majority := s.sightings()
	return len(all) >= majority
}

// agreement reports whether a majority shares this node's sighting, and names a node that
// contradicts it.
func (s *shipper) agreement() (agreed bool, dissenter string) {
	own := s.sighting()
	all, majority := s.sightings()
	for id, x := range all {
		if x == own {
			majority--
		} else if x.Record == own.Record {
			dissenter = max(dissenter, id)
		}
	}
	return majority <= 0, dissenter
}

// checkSameBucket returns an error if this node's bucket may not be the majority's.
func (s *shipper) checkSameBucket() error {
	if agreed, dissenter := s.agreement(); !agreed && dissenter != "" {
		return fmt.Errorf("this node and node %s use different buckets: only one of them finds %s; compare their --objstore.config-file and mounts", dissenter, s.sighting().Record)
	}
	return nil
}

// mayWrite reports whether a majority has found the owner record in the bucket.
func (l *leader) mayWrite(c catalog.Catalog) (bool, error) {
	agreed, _ := l.agreement()
	if agreed && l.sighting() == (sighting{recordName(c, l.scope), true}) {
		l.record.unconfirmed = time.Time{}
		return true, nil
	}
	if l.record.unconfirmed.IsZero() {
		l.record.unconfirmed = time.Now()
	}
	if time.Since(l.record.unconfirmed) < sightingInterval { // The other nodes need a moment.
		return false, nil
	}
	return false, errors.New("fewer than a majority of the nodes find the cluster's owner record in the bucket; check their --objstore.config-file and credentials")
}

// mayRetire is mayWrite for tasks that replace or delete blocks. They also need a recent listing
// and a recent check for a second writer.
func (l *leader) mayRetire(c catalog.Catalog) bool {
	ok, _ := l.mayWrite(c) // The upload task reports the error.
	return ok && !fenced(c) && l.listing.applied && l.listing.inputs.scope == l.scope && time.Since(l.record.read) < 2*listInterval
}
