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
	Token string `json:"token"` // of the record that was sought
	Found bool   `json:"found"`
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
	var token string
	var next time.Time
	for ; ctx.Err() == nil; cluster.Sleep(ctx, pollInterval) {
		c, err := s.catalog.Get()
		if err != nil || c.Record == "" || c.RecordToken == token && time.Now().Before(next) {
			continue
		}
		token = c.RecordToken
		found := false
		b, err := s.open()
		if err == nil {
			found, err = findRecord(ctx, b, c)
		}
		if next = time.Now().Add(retryInterval); found {
			next = time.Now().Add(sightingInterval)
		}
		if err == nil {
			if s.setSighting(sighting{token, found}); !found {
				s.metrics.failures.Inc()
				s.opts.Logger.Warn("The cluster's owner record is missing in this node's bucket; check its --objstore.config-file and mounts", "record", c.Record)
			}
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

// sameBucket reports whether a majority shares this node's sighting of the current record. It returns
// an error once the other nodes have had time to look.
func (l *leader) sameBucket(c catalog.Catalog) (bool, error) {
	own := l.sighting()
	all, missing := l.sightings()
	dissenter := ""
	for id, x := range all {
		if x.Token == c.RecordToken && x == own {
			missing--
		} else if x.Token == c.RecordToken && own.Token == c.RecordToken {
			dissenter = max(dissenter, id)
		}
	}
	if missing <= 0 {
		l.record.unconfirmed = time.Time{}
		return true, nil
	}
	if l.record.unconfirmed.IsZero() {
		l.record.unconfirmed = time.Now()
	}
	switch waited := time.Since(l.record.unconfirmed); {
	case dissenter != "" && waited > retryInterval:
		return false, fmt.Errorf("this node and node %s use different buckets: only one of them finds the owner record %s; compare their --objstore.config-file and mounts", dissenter, c.Record)
	case waited > sightingInterval:
		return false, errors.New("fewer than a majority of the nodes can read the cluster's owner record; check their --objstore.config-file and credentials")
	}
	return false, nil
}

// mayList reports whether this node's view of the bucket may change the catalog. Without a record, as
// with read-only credentials, there is nothing to compare.
func (l *leader) mayList(c catalog.Catalog) (bool, error) {
	if l.record.read.IsZero() || c.Record != recordName(c, l.scope) {
		return !l.record.read.IsZero(), nil
	}
	return l.sameBucket(c)
}

// mayWrite reports whether a majority has found the owner record in this node's bucket.
func (l *leader) mayWrite(c catalog.Catalog) (bool, error) {
	if c.Record != recordName(c, l.scope) {
		return false, nil // syncRecord reports why.
	}
	ok, err := l.sameBucket(c)
	return ok && l.sighting().Found, err
}

// mayRetire is mayWrite for tasks that replace or delete blocks. They also need a recent listing
// and a recent check for a second writer.
func (l *leader) mayRetire(c catalog.Catalog) bool {
	ok, _ := l.mayWrite(c) // The upload task reports the error.
	return ok && !fenced(c) && l.listing.applied && l.listing.inputs.scope == l.scope && time.Since(l.record.read) < 2*listInterval
}
