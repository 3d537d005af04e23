// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/tally"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// A leader with the wrong bucket, such as an unmounted directory, would upload blocks where no
// other node can read them, and retention would then drop the only usable copy. To prevent that,
// every node looks for the owner record in its own bucket and publishes the result. The leader only
// writes blocks if a majority finds the record.

// recordCheckInterval is how often a follower looks for the owner record once it has found it.
const recordCheckInterval = time.Minute

// contradict reports whether two searches for the same record had different results.
func contradict(a, b protocol.OwnerRecordCheck) bool {
	return a.Token == b.Token && a.Found != b.Found
}

func (s *shipper) lastRecordCheck() protocol.OwnerRecordCheck {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lastCheck
}

func (s *shipper) setRecordCheck(x protocol.OwnerRecordCheck) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastCheck = x
}

// watchRecord periodically looks for the owner record in this node's bucket, until ctx is canceled.
func (s *shipper) watchRecord(ctx context.Context) {
	var token string
	var checked time.Time
	warning := rate.Sometimes{Interval: retryInterval}
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, pollInterval) {
		c, err := s.catalog.Get()
		if err != nil || c.RecordToken == token && time.Since(checked) < s.recordInterval(c) {
			continue
		}
		token, checked = c.RecordToken, time.Now()
		found, err := s.lookForRecord(ctx, c)
		if c.Record == "" || ctx.Err() != nil {
			continue
		}
		if err == nil {
			s.setRecordCheck(protocol.OwnerRecordCheck{Token: token, Found: found})
		}
		if err == nil && found {
			continue
		}
		warning.Do(func() {
			s.metrics.failures.Inc()
			if err != nil {
				s.opts.Logger.Warn("Cannot read the cluster's owner record in object storage, will retry", "err", err)
			} else {
				s.opts.Logger.Warn("The cluster's owner record is missing in this node's bucket; check its --objstore.config-file and mounts",
					"record", c.Record)
			}
		})
	}
}

// recordInterval returns the time between two searches for the owner record.
func (s *shipper) recordInterval(c bucket.Catalog) time.Duration {
	missing := c.Record != "" && !s.lastRecordCheck().Found
	if missing || s.opts.Cluster.Roster.IsLeader() || s.checkAccess().State != health.Healthy || s.leaderLacksAccess() {
		return accessInterval
	}
	return recordCheckInterval
}

// lookForRecord reports whether this node's bucket has the owner record. The request doubles as the
// test of the read access, so it reads another object if the cluster has no record yet.
func (s *shipper) lookForRecord(ctx context.Context, c bucket.Catalog) (found bool, err error) {
	err = s.access.testRead(func() error {
		b, err := s.open()
		switch {
		case err != nil:
		case c.Record == "":
			_, err = b.Exists(ctx, writeTestPrefix+s.opts.Cluster.ID())
		default:
			found, err = findRecord(ctx, b, c)
		}
		return err
	})
	return found, err
}

// voterCheck is a voter's latest protocol.OwnerRecordCheck.
type voterCheck struct {
	id string
	protocol.OwnerRecordCheck
}

// voterRecordChecks returns the latest record check of each reachable voter that has a bucket. New
// nodes that have never had the cluster's bucket do not count as voters, so that they can neither
// stop the uploads nor move them to another bucket.
func (s *shipper) voterRecordChecks() (checks tally.Tally[voterCheck]) {
	own, reports, view := s.lastRecordCheck(), s.opts.Cluster.Roster.Reports(), s.opts.Cluster.Settings.Agreement().View()
	for _, id := range s.opts.Cluster.Roster.Voters() {
		check, known := own, true
		if id != s.opts.Cluster.ID() {
			r := attribute.Lookup(protocol.BucketAttr, reports, id)
			check, known = r.Value, r.State == attribute.Present
		}
		inheritsFlag := view.Inherits(id, rollout.Flags, rollout.BucketFlag)
		neverFound := own.Token != "" && !check.Found && view.Inherits(id, rollout.BucketIdentity, rollout.BucketFlag)
		if inheritsFlag || neverFound {
			continue
		}
		checks.Voters++
		if known {
			checks.Votes = append(checks.Votes, voterCheck{id, check})
		}
	}
	return checks
}

func (s *shipper) majorityHasBucket() bool {
	checks := s.voterRecordChecks()
	return len(checks.Votes) >= checks.Quorum()
}

// sameBucket reports whether a majority of the voters got the same result as this node when they
// looked for the current owner record. If not, it returns an error once the other nodes have had
// enough time to look.
func (l *leader) sameBucket(c bucket.Catalog) (bool, error) {
	own := l.lastRecordCheck()
	checks, ownIsCurrent := l.voterRecordChecks(), own.Token == c.RecordToken
	if ownIsCurrent && checks.Holds(func(x voterCheck) bool { return x.OwnerRecordCheck == own }) {
		l.record.unconfirmed = time.Time{}
		return true, nil
	}
	if l.record.unconfirmed.IsZero() {
		l.record.unconfirmed = time.Now()
	}
	dissenter := ""
	for _, x := range checks.Votes {
		if ownIsCurrent && contradict(x.OwnerRecordCheck, own) {
			dissenter = max(dissenter, x.id)
		}
	}
	switch waited := time.Since(l.record.unconfirmed); {
	case dissenter != "" && waited > retryInterval:
		return false, fmt.Errorf("this node and node %s use different buckets: only one of them finds the owner record %s; compare their --objstore.config-file and mounts",
			dissenter, c.Record)
	case waited > recordCheckInterval:
		return false, errors.New("fewer than a majority of the nodes can read the cluster's owner record; check their --objstore.config-file and credentials")
	}
	return false, nil
}

// mayList reports whether this node's view of the bucket may change the catalog. If the cluster has
// no owner record, for example because its credentials are read-only, there is nothing to compare
// with the other nodes.
func (l *leader) mayList(c bucket.Catalog) (bool, error) {
	if l.record.read.IsZero() || c.Record != recordName(c, l.scope) {
		return !l.record.read.IsZero(), nil
	}
	return l.sameBucket(c)
}

// mayWrite reports whether a majority has found the owner record in this node's bucket.
func (l *leader) mayWrite(c bucket.Catalog) (bool, error) {
	if c.Record != recordName(c, l.scope) {
		return false, nil // syncRecord reports the reason.
	}
	if sharesWithOriginal(c.State, c.Blocks, l.scope) {
		return false, errSharedWithOriginal
	}
	ok, err := l.sameBucket(c)
	return ok && l.lastRecordCheck().Found, err
}

// mayRetire is mayWrite for tasks that replace or delete blocks. They also need a recent listing
// and a recent check for a second writer.
func (l *leader) mayRetire(c bucket.Catalog) bool {
	mayWrite, _ := l.mayWrite(c) // The upload task reports the error.
	listingCurrent := l.listing.applied && l.listing.inputs.scope == l.scope
	recordRecent := time.Since(l.record.read) < 2*listInterval
	return mayWrite && !fenced(c) && listingCurrent && recordRecent
}
