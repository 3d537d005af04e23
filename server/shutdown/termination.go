// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shutdown

import (
	"context"
	"log/slog"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/logging"
)

const (
	terminationInterval = time.Second
	// shutdownReserve is the part of the grace period that is left for the shutdown itself.
	shutdownReserve = Timeout + shutdownMargin
	// shutdownMargin covers the last terminationInterval of the wait, and the shutdown steps that
	// have no timeout.
	shutdownMargin = 5 * time.Second
	// terminationPatience is how long the wait outlasts a lost quorum, which may only be a slow
	// response, and how long the first list of pods may take.
	terminationPatience = 10 * time.Second
	// serviceRemovalTime is how long Kubernetes may take to remove a deleted pod from its Services.
	serviceRemovalTime = 5 * time.Second
	// maxStayingLag is the number of log entries that a voter may lack and still replace this node
	// in the quorum. Writes would stall until it has caught up.
	maxStayingLag = 256
)

// Termination delays the shutdown of a deleted pod while the quorum needs its vote.
//
// With parallel pod management, which a cold start needs, the StatefulSet controller deletes all
// surplus pods and the highest outdated pod at once, even if lower pods are down. It ignores
// disruption budgets, but it does wait for the grace period.
//
// Deleted pods stop from the highest to the lowest. That order needs no lock: a node counts on the
// votes of lower deleted pods, which in turn do not count on its vote.
type Termination struct {
	Pod      string // The name of this pod.
	ID       string // The ID of this node.
	Pods     func(context.Context) ([]corev1.Pod, error)
	Replicas func(context.Context) (int, error)
	Members  func(context.Context) []peers.Status
	Remove   func(ctx context.Context, id string) (*protocol.Removal, error)
	Logger   *slog.Logger
}

// Wait returns when the node should shut down. It does not delay a container that is stopped
// without a deletion of its pod, because the grace period is unknown then.
func (t *Termination) Wait() {
	// Each call has its own timeout, but must not run into the reserve once the deadline is known.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var (
		pods     []corev1.Pod
		replicas int // 0 if unknown.
		limiter  logging.Limiter
		armed    time.Time // The deadline that cancels ctx. A second deletion can only advance it.
	)
	start := time.Now()
	for lastNeeded := start; ; time.Sleep(terminationInterval) {
		// The pods are listed last. A higher pod that is deleted after that finds this node stopping.
		members := t.Members(ctx)
		if latest, err := t.Replicas(ctx); err == nil {
			replicas = latest
		}
		if latest, err := t.Pods(ctx); err == nil {
			pods = latest
		} else if limiter.Allow("list") {
			t.Logger.Warn("Cannot list the pods to check whether the quorum needs this node", "err", err)
		}
		self := slices.IndexFunc(pods, func(p corev1.Pod) bool { return p.Name == t.Pod })
		if self < 0 {
			if time.Since(lastNeeded) >= terminationPatience {
				return
			}
			continue
		}
		if pods[self].DeletionTimestamp == nil || clusterStops(pods, replicas) {
			return
		}
		votes := t.countVotes(members, pods, self)
		if !votes.selfVotes || votes.staying >= peers.Majority(votes.voters) {
			return
		}
		if !peers.QuorumOf(members).Lost() {
			lastNeeded = time.Now()
		}
		deadline := pods[self].DeletionTimestamp.Add(-shutdownReserve)
		switch {
		case time.Since(lastNeeded) >= terminationPatience:
			t.Logger.Warn("Shutting down without further delay because the quorum is already lost")
			return
		case votes.selfIsLast && votes.staying >= peers.Majority(votes.voters-1):
			if time.Since(start) < serviceRemovalTime {
				continue // A removed node refuses requests, and the Services may still list this pod.
			}
			// A scale-down passes through an even number of voters, where the others may be unable
			// to remove this node without its vote. If the pod is only replaced, the node rejoins.
			t.Logger.Info("Leaving the cluster so that the remaining voters have a quorum")
			_, err := t.Remove(ctx, t.ID)
			if err == nil {
				return
			}
			t.Logger.Warn("Failed to leave the cluster before shutdown", "err", err)
		case len(pods) == 2 && votes.voters == 2 && replicas != 1:
			return // Two voters never tolerate a failure.
		}
		if !time.Now().Before(deadline) {
			t.Logger.Error("Shutting down although the quorum needs this node, because the pod's grace period is ending", "unavailable", votes.unavailable)
			return
		}
		if !deadline.Equal(armed) {
			armed = deadline
			defer time.AfterFunc(time.Until(deadline)+terminationInterval, cancel).Stop()
		}
		if limiter.Allow("wait") {
			t.Logger.Warn("Delaying shutdown until the unavailable voters are back or removed, because the quorum needs this node; "+
				"if the update repairs them, replace them first with kubectl delete pod",
				"unavailable", votes.unavailable, "deadline", deadline)
		}
	}
}

// clusterStops reports whether all nodes are meant to stop, so that there is no quorum to keep. A
// scale-down to one pod with a new template also deletes all pods, but the others must leave first.
func clusterStops(pods []corev1.Pod, replicas int) bool {
	allDeleted := !slices.ContainsFunc(pods, func(p corev1.Pod) bool { return p.DeletionTimestamp == nil })
	scalingDown := replicas > 0 && replicas < len(pods)
	return allDeleted && !scalingDown
}

// voteCount describes the voters as they would be after this node has stopped.
type voteCount struct {
	voters      int      // Including this node.
	staying     int      // The other voters that work, and will not stop before this node.
	unavailable []string // The rest of the other voters.
	selfVotes   bool
	selfIsLast  bool // This is the highest pod, and no voter without a pod awaits its removal.
}

// countVotes counts for the pod pods[self]. The pods are sorted by ordinal.
func (t *Termination) countVotes(members []peers.Status, pods []corev1.Pod, self int) voteCount {
	var committed uint64
	for _, m := range members {
		if m.ID == t.ID {
			committed = m.CommitIndex
		}
	}
	c := voteCount{selfIsLast: self == len(pods)-1}
	for _, m := range members {
		if !m.Voter {
			continue
		}
		c.voters++
		if m.ID == t.ID {
			c.selfVotes = m.CanVote()
			continue
		}
		at := slices.IndexFunc(pods, func(p corev1.Pod) bool { return p.Name == m.ID })
		c.selfIsLast = c.selfIsLast && at >= 0
		restarts := protocol.RestartField.Get(m).Value.Announced
		stopsFirst := m.Process.Stopping || restarts || at > self && pods[at].DeletionTimestamp != nil
		replicates := m.Hears != "" && m.Disk != disk.Critical.String() && m.LastIndex+maxStayingLag >= committed
		if m.CanVote() && replicates && !stopsFirst {
			c.staying++
		} else {
			c.unavailable = append(c.unavailable, m.ID)
		}
	}
	return c
}
