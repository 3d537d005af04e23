// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package disks_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// operate starts the cluster, and gives it a history and a firing alert. It then chooses the nodes
// whose disks will fill up, beginning with the leader.
func (s *site) operate(low int) {
	harness.Start(s.t, s.cluster)
	s.writeHistory() // Before the first scrape, after which these samples would be too old.
	s.flushHistory()
	s.write(batch("unwanted", s.recentEnd(), func(int) float64 { return 1 }))
	s.await("the first recent samples", s.writeRecent)
	s.startMonitoring()
	s.requireNewAlert("before")
	leader := harness.Leader(s.t, s.cluster)
	s.low = append([]*local.Server{leader}, s.cluster.Followers(leader)...)[:low]
}

// fillByIngestion shrinks the disks of s.low, and writes until they are low. Where writes cannot
// take the last kilobytes, it shrinks the disks by those too.
func (s *site) fillByIngestion(headroom int64) {
	const (
		slack          = 64 << 10
		batchesPerPoll = 10
		// maxBatches causes at least one Raft snapshot, and still fits into the first log segment.
		maxBatches = 90
	)
	free := minFree + headroom + slack
	s.await("low disks", func(ctx context.Context) error {
		if headroom == 0 && s.batches >= maxBatches {
			s.shrinkDisks(minFree - slack)
			return s.checkDiskLow(ctx, true)
		}
		// Repeated, because a new Raft snapshot can be smaller than the one that it replaces.
		s.shrinkDisks(free)
		for range batchesPerPoll {
			if s.writeRecent(ctx) == nil {
				continue
			}
			// Writes stop at the second low disk, so they cannot fill a third one.
			if s.countLowDisks() > len(s.cluster.Nodes)/2 {
				free = minFree - slack
			}
			break
		}
		return s.checkDiskLow(ctx, true)
	})
}

// shrinkDisks leaves at most that many bytes free on the disks of s.low. If flushes have lagged,
// Raft snapshots hold copies of the history. Those count as free, because the shortage would
// otherwise end with the next snapshots.
func (s *site) shrinkDisks(limit int64) {
	for _, n := range s.low {
		v := volume(n.Dir)
		used, free := v.space(s.t)
		lasting := min(used, v.logBytes(s.t)+maxDataBytes)
		if limit > minFree && lasting+limit-used < minFree {
			continue // The disk would be low without any write.
		}
		v.resize(s.t, min(used+free, lasting+limit))
	}
}

func (s *site) countLowDisks() (low int) {
	for _, n := range s.low {
		if harness.Metrics(s.t, n).Sum(diskLow) > 0 {
			low++
		}
	}
	return low
}

// requireService checks alerts, queries and writes during a shortage.
func (s *site) requireService(cause string) {
	began := time.Now()
	s.requireNewAlert(cause)
	require.Equal(s.t, historySamples, s.count(s.balancer, "history", s.began))
	require.Equal(s.t, s.batches*batchSamples, s.count(s.balancer, "recent", s.recentEnd()))
	if s.quorumHasSpace() {
		s.await("a write without the low node", s.writeRecent)
	} else {
		s.await("the rejection of a write", s.checkWriteRejected)
	}
	s.retry("evaluations without older samples", func(context.Context) error {
		if time.Since(began) < ruleRange+5*time.Second {
			return errors.New("too early")
		}
		return nil
	})
}

// checkWriteRejected returns an error unless a write gets status 503, which a sender retries.
func (s *site) checkWriteRejected(ctx context.Context) error {
	body, err := client.Encode(batch("rejected", s.recentEnd(), func(int) float64 { return 1 })[:1])
	require.NoError(s.t, err)
	resp, err := s.balancer.WriteBody(ctx, body)
	if err != nil {
		return err
	}
	require.GreaterOrEqual(s.t, resp.Status, http.StatusInternalServerError, "%s", resp.Body)
	if resp.Status != http.StatusServiceUnavailable {
		return resp.Err()
	}
	return nil
}

// requireReadiness checks that a low node is unready only if the others can accept writes.
func (s *site) requireReadiness() {
	for _, n := range s.cluster.Nodes {
		want := http.StatusOK
		if s.quorumHasSpace() && slices.Contains(s.low, n) {
			want = http.StatusServiceUnavailable
		}
		s.awaitStatus(n, "/-/ready", want)
	}
}

// requireRecovery checks that writes resume, and that each node has all acknowledged recent samples,
// and from least to most samples of the history.
func (s *site) requireRecovery(least, most int) {
	s.await("free space", func(ctx context.Context) error { return s.checkDiskLow(ctx, false) })
	s.await("writes to resume", s.writeRecent)
	s.requireNewAlert("after")
	for i, cl := range harness.Clients(s.t, s.cluster.Nodes) {
		n, cl := s.cluster.Nodes[i], cl.At(client.Linearizable)
		s.awaitStatus(n, "/-/ready", http.StatusOK)
		require.Equal(s.t, s.batches*batchSamples, s.count(cl, "recent", s.recentEnd()), n.Name)
		require.Zero(s.t, s.count(cl, "rejected", time.Now()), n.Name)
		history := s.count(cl, "history", s.began)
		require.GreaterOrEqual(s.t, history, least, n.Name)
		require.LessOrEqual(s.t, history, most, n.Name)
	}
	harness.Same(s.t, s.cluster)
	s.await("another write", s.writeRecent)
	s.t.Logf("%d acknowledged samples, %s", historySamples+s.batches*batchSamples, s.alerting.summary())
}

// requireIslandMerge waits until every node has scrapes of a cause from before the shortage ended.
func (s *site) requireIslandMerge(cause string, ended time.Time) {
	for _, cl := range harness.Clients(s.t, s.cluster.Nodes) {
		s.retry("the merge", func(ctx context.Context) error {
			return cl.At(client.Linearizable).Expect(ctx, fmt.Sprintf("count(last_over_time(broken{cause=%q}[%s] @ %d))", cause, ruleRange, ended.Unix()), 1)
		})
	}
}
