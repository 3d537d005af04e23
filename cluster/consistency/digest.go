// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package consistency implements the cluster's consistency check, similar to etcd's corruption
// check. All members hash their data at the same log index and the hashes are compared. A mismatch
// reveals a fault that nothing else would detect, such as silent disk or memory corruption, or a
// bug.
//
// The leader starts a comparison once an hour by default, and a node starts one after each catch-up
// from a snapshot. Operators can start one at any time.
//
// This package schedules the check and compares the results. Package fsm computes the hashes on
// each node (digest_state.go).
//
// The periodic check covers the series and the recently changed samples. Unchanged samples are
// protected only by the checksums of their blocks. Only a mismatch after a catch-up is repaired
// automatically, and the node uploads nothing to the bucket until that check has passed.
package consistency

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/progress"
)

const (
	// proposeTimeout is the time limit for committing the digest entry.
	proposeTimeout = 10 * time.Second
	// catchUpTimeout is how long a lagging node waits to apply the digest entry before it lists the
	// members, because it may not know of a recently added member yet.
	catchUpTimeout = 15 * time.Second
	// A member whose state is older than maxStaleness, as after its start, has only staleWait to apply
	// the digest entry. staleWait must be below transport.LongPollTimeout.
	maxStaleness = time.Minute
	staleWait    = 3 * time.Second
	// outcomeTimeout is the time limit for sending the outcome to the members.
	outcomeTimeout = 5 * time.Second
)

// The possible results of a comparison.
const (
	Equal      = "equal"
	Mismatch   = "mismatch"   // Some nodes differ.
	Failed     = "error"      // A node cannot read its data, and the others agree.
	Incomplete = "incomplete" // Some members did not respond, and the others agree.
)

// Options configures a Comparer.
type Options struct {
	Cluster *cluster.Node
	FSM     *fsm.FSM
	// Interval is how often the leader starts a comparison. Zero means one hour, and a negative
	// value disables periodic comparisons. Each one hashes the tables, and the time ranges that are
	// new or have changed.
	Interval   time.Duration
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Comparer runs consistency checks and serves those of other nodes. Safe for concurrent use.
type Comparer struct {
	Options
	started  time.Time
	count    *prometheus.CounterVec
	outcomes outcomes
	storing  chan struct{} // A semaphore that orders the writes of the findings.
}

// New returns a Comparer and registers it with o.Cluster, which must not have been started yet.
func New(o Options) *Comparer {
	c := &Comparer{Options: o, started: time.Now(), outcomes: outcomes{fsm: o.FSM}, storing: make(chan struct{}, 1)}
	if c.Interval == 0 {
		c.Interval = time.Hour
	}
	f := promauto.With(o.Registerer)
	c.count = f.NewCounterVec(prometheus.CounterOpts{
		Name: "deucalion_cluster_digests_total",
		Help: "Consistency checks started by this node, by result: equal, mismatch, error (a member cannot read its data), or incomplete.",
	}, []string{"result"})
	for _, result := range []string{Equal, Mismatch, Failed, Incomplete} {
		c.count.WithLabelValues(result)
	}
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_cluster_digest_mismatch",
		Help: "1 while the latest consistency check of any time range, or of the tables, found members that differ or cannot read their data.",
	}, func() float64 {
		found := c.outcomes.findings()
		if found.any() {
			return 1
		}
		return 0
	})
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_cluster_digest_unfinished_checks",
		Help: "Number of consecutive scheduled consistency checks that have not finished on all members, including a running one.",
	}, func() float64 {
		if !c.isScheduled() {
			return 0
		}
		return float64(c.progress().Unfinished)
	})
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_cluster_digest_backlog_seconds",
		Help: "Total length of the new or changed time ranges that await a consistency check, including the one after a catch-up of this node.",
	}, c.backlogSeconds)
	protocol.DigestCall.Handle(o.Cluster.RPC, c.compute)
	protocol.DigestOutcomeCall.Handle(o.Cluster.RPC, c.handleOutcome)
	protocol.DigestField.PublishUnlessNil(o.Cluster.Reporter, c.outcomes.status)
	o.Cluster.Life.Go(c.checkCatchUps)
	if c.Interval > 0 {
		o.Cluster.Leadership.AddTask(raftnode.LeaderTask{Name: "digest", Every: min(30*time.Second, c.Interval), Do: c.schedule})
	}
	return c
}

// Digest makes every member hash its tables and the samples in ranges at one log index, and
// compares the hashes. The members hash without throttling. All of them, including non-voters,
// receive the outcome.
//
// Digest can be called on any node. It returns when all members have responded, ctx is done, or no
// member has made progress for 10 minutes. An error means that nothing was compared.
func (c *Comparer) Digest(ctx context.Context, ranges []entry.TimeRange) (*protocol.DigestReport, error) {
	return c.digest(ctx, ranges, onDemand)
}

// trigger is the reason for a comparison.
type trigger int

const (
	onDemand trigger = iota
	onSchedule
	afterCatchUp
)

func (c *Comparer) digest(ctx context.Context, ranges []entry.TimeRange, why trigger) (*protocol.DigestReport, error) {
	if len(ranges) > entry.MaxDigestRanges {
		return nil, fmt.Errorf("too many ranges: %d, the limit is %d", len(ranges), entry.MaxDigestRanges)
	}
	ctx, cancel := progress.Watch(ctx, progress.StallTimeout)
	defer cancel()
	r := &protocol.DigestReport{ID: rand.Text(), Ranges: ranges, Scheduled: why == onSchedule}
	propose := c.Cluster.Requests.Propose
	if r.Scheduled {
		propose = c.Cluster.Requests.ProposeAsLeader
	}
	pctx, stop := context.WithTimeout(ctx, proposeTimeout)
	defer stop()
	res, err := propose(pctx, entry.EncodeDigest(entry.Digest{ID: r.ID, Hurry: why == onDemand, Ranges: ranges}))
	if err == nil && res.Err != "" {
		err = errors.New(res.Err)
	}
	if err != nil {
		return nil, err
	}
	r.Index = res.Index
	c.collect(ctx, r)
	if errors.Is(ctx.Err(), context.Canceled) {
		return nil, ctx.Err() // A canceled comparison says nothing about the members.
	}
	r.Time = time.Now().UTC()
	compare(r)
	c.count.WithLabelValues(r.Result).Inc()
	c.log(r)
	c.broadcast(ctx, r)
	return r, nil
}

// collect fetches the results of all members concurrently. It first waits briefly for the local
// node to apply the entry. If that fails, it compares the members that the node knows of.
func (c *Comparer) collect(ctx context.Context, r *protocol.DigestReport) {
	wctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	_ = c.Cluster.Requests.AwaitLocal(wctx, r.Index, "")
	cancel()
	r.Nodes = peers.AskEach(c.Cluster.Roster.Servers(), func(id string) protocol.DigestNode {
		// LongPoll gives up on a dead or unreachable member. After a restart, that member would skip
		// the digest anyway.
		res, err := protocol.DigestCall.Do(ctx, c.Cluster.RPC, c.Cluster.Roster.Alive, id,
			protocol.DigestRequest{Index: r.Index, ID: r.ID})
		if err != nil {
			return protocol.DigestNode{ID: id, Missing: err.Error()}
		}
		return protocol.DigestNode{ID: id, Result: &res}
	})
}

var (
	errSkipped    = errors.New("this node skipped the digest because it restarted or installed a snapshot")
	errCatchingUp = errors.New("this node is catching up")
	errStopping   = errors.New("this node is shutting down")
)

// compute waits for the local node's result and returns it.
func (c *Comparer) compute(ctx context.Context, q protocol.DigestRequest) (fsm.DigestResult, error) {
	if c.isFarBehind(ctx, q.Index) {
		return fsm.DigestResult{}, errCatchingUp
	}
	if err := c.Cluster.Requests.AwaitLocal(ctx, q.Index, ""); err != nil {
		return fsm.DigestResult{}, err
	}
	res, err := c.FSM.WaitDigest(ctx, q.ID)
	if errors.Is(err, fsm.ErrUnknownTask) {
		err = errSkipped
	}
	// A shutdown interrupts the digest, which must not count as unreadable data.
	if res.Err != "" && c.Cluster.Stopping() {
		return fsm.DigestResult{}, errStopping
	}
	return res, err
}

// isFarBehind reports whether this node is catching up, and is not about to apply index. A download
// can take hours, and the snapshot then usually takes the place of the entry.
func (c *Comparer) isFarBehind(ctx context.Context, index uint64) bool {
	if c.Cluster.Requests.Staleness() <= maxStaleness {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, staleWait)
	defer cancel()
	return errors.Is(c.Cluster.Requests.AwaitLocal(ctx, index, ""), context.DeadlineExceeded)
}

// log logs the outcome, with each member's hashes unless all are equal.
func (c *Comparer) log(r *protocol.DigestReport) {
	attrs := []any{"result", r.Result, "index", r.Index, "ranges", fmt.Sprint(r.Ranges)}
	if r.Result == Equal {
		c.Logger.Info("Consistency check passed: all members hold the same data", attrs...)
		return
	}
	for _, d := range r.Nodes {
		attrs = append(attrs, d.ID, hashesOf(d))
	}
	switch r.Result {
	case Incomplete:
		c.Logger.Warn("Consistency check is incomplete: not all members could be compared", attrs...)
	case Failed:
		c.Logger.Error("Consistency check failed: a member cannot read its own data", attrs...)
	default:
		c.Logger.Error("Consistency check failed: members have different data at the same log index; "+
			"if a quorum agrees, stop each differing member, move its data directory aside, and let it rejoin",
			append(attrs, "differing", fmt.Sprint(r.Differing))...)
	}
}

// broadcast sends the report to all members. It does not retry, because the leader
// replicates the findings.
func (c *Comparer) broadcast(ctx context.Context, r *protocol.DigestReport) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), outcomeTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, d := range r.Nodes {
		wg.Go(func() {
			if _, err := protocol.DigestOutcomeCall.Do(ctx, c.Cluster.RPC, d.ID, *r); err != nil {
				c.Logger.Debug("Failed to send the outcome of a consistency check to a member", "member", d.ID, "err", err)
			}
		})
	}
	wg.Wait()
}

// handleOutcome records the report of a comparison.
func (c *Comparer) handleOutcome(ctx context.Context, r protocol.DigestReport) (none struct{}, err error) {
	if c.outcomes.add(&r, c.Cluster.ID()) {
		c.Logger.Error("This node's data differs from that of the other members, or cannot be read",
			"index", r.Index, "result", r.Result)
	}
	if c.Cluster.Roster.IsLeader() {
		return none, c.storeFindings(ctx) // After an error, the leader task tries again.
	}
	return none, nil
}
