// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/expiry"
	"github.com/deucaliondb/deucalion/internal/util/tally"
)

const (
	callPolicy        = "retention-policy"
	policyCallTimeout = 2 * time.Second
)

// policyFetcher returns the policy with the given hash from any node that has loaded it.
type policyFetcher func(ctx context.Context, hash string) (expiry.Policy, error)

// sharePolicy serves this node's policy to the leader, whose own file may be in the minority.
func sharePolicy(n *cluster.Node, own func() expiry.Policy) policyFetcher {
	wire.HandleJSON(n.Calls(), callPolicy, func(context.Context, struct{}) (expiry.Policy, error) { return own(), nil })
	return func(ctx context.Context, hash string) (_ expiry.Policy, failed error) {
		if p := own(); p.Hash() == hash {
			return p, nil
		}
		for _, id := range n.Servers() {
			if id == n.ID() {
				continue
			}
			call, cancel := context.WithTimeout(ctx, policyCallTimeout)
			p, err := wire.CallJSON[expiry.Policy](call, n.Calls(), id, callPolicy, struct{}{})
			cancel()
			if err == nil && p.Hash() == hash {
				return p, nil
			}
			failed = errors.Join(failed, err)
		}
		return nil, errors.Join(fmt.Errorf("no node has returned the retention policy %s", hash), failed)
	}
}

// policy returns the cluster.Retention.Policy of a majority of the voters, if there is one.
func (v votes) policy() (_ string, agreed bool) {
	hashes := tally.Tally[string]{Voters: len(v)}
	for _, vote := range v {
		if vote.Known {
			hashes.Votes = append(hashes.Votes, vote.Retention.Policy)
		}
	}
	return tally.Majority(hashes)
}

// IsPaused reports whether the policy in effect lacks a majority among the votes, so that no more
// samples expire under it.
func IsPaused(inEffect expiry.Policy, all []cluster.RetentionVote) bool {
	hash, agreed := votes(all).policy()
	return len(inEffect) > 0 && (!agreed || hash != inEffect.Hash())
}

// HasQuorum reports whether a majority of the voters has responded. Otherwise the policy is paused
// even if all nodes have the same file.
func HasQuorum(all []cluster.RetentionVote) bool {
	return votes(all).tally().Holds(func(vote cluster.RetentionVote) bool { return vote.Responded })
}

// updatePolicy replicates the retention policy of a majority, and advances its cutoffs. Without a
// majority the policy in effect is paused: it keeps its cutoffs, and no more samples expire.
func (rc *controller) updatePolicy(ctx context.Context, v votes) error {
	if rc.fsm.Settings().MinVersion < entry.LevelRetentionRules {
		return nil
	}
	have := rc.fsm.RetentionPolicy()
	next, active, err := rc.agreedPolicy(ctx, v, have)
	if paused := !active && len(have) > 0; paused != rc.paused {
		switch rc.paused = paused; {
		case !paused:
		case !HasQuorum(v):
			rc.logger.Warn("The retention policy is paused because no quorum of the voters responds; it resumes once the quorum is restored",
				"policy", have.Hash())
		default:
			rc.logger.Warn("The retention policy is paused because no majority of the voters has it or another policy file; "+
				`give all nodes the same --storage.retention.policy-file, with "rules: []" to remove the policy`, "policy", have.Hash())
		}
	}
	// A sample from the future, or one clock that is ahead, must not expire anything early.
	sure, never := rc.cluster.Newest()
	next = next.At(min(rc.fsm.MaxTime(), sure.Add(-peers.MaxAhead).UnixMilli()))
	changed := next.Hash() != have.Hash()
	switch {
	case changed:
	case isAhead(have, have.At(min(rc.fsm.MaxTime(), never.UnixMilli()))):
		// The clocks were ahead and have been corrected. The old cutoffs could hide new samples.
	case !active || !isAhead(next, have):
		return err
	}
	if _, err := rc.cluster.ProposeAsLeader(ctx, entry.EncodeExpiry(entry.Expiry{Policy: next})); err != nil {
		return fmt.Errorf("replicate the retention policy: %w", err)
	}
	if changed {
		rc.logger.Info("A new retention policy is in effect", "policy", expiry.Name(next.Hash()), "previous", expiry.Name(have.Hash()))
		if changes := next.Reductions(have); len(changes) > 0 {
			rc.logger.Warn("The new retention policy removes rules or can shorten retention, and expired samples cannot be recovered; "+
				"if this is not intended, check --storage.retention.policy-file on all nodes",
				"changes", strings.Join(changes, "; "), "policy", expiry.Name(next.Hash()), "previous", expiry.Name(have.Hash()))
		}
	}
	return err
}

// agreedPolicy returns the policy that should be in effect, and whether a majority supports it.
func (rc *controller) agreedPolicy(ctx context.Context, v votes, have expiry.Policy) (_ expiry.Policy, active bool, _ error) {
	hash, agreed := v.policy()
	switch {
	// A policy has a default rule if it extends the retention time of the nodes or of the bucket. A
	// forgotten flag must not drop the series that it keeps.
	case !agreed, hash == "" && have.HasDefault():
		return have, false, nil
	case hash == "", hash == expiry.NoRules:
		return nil, true, nil
	case hash == have.Hash():
		return have, true, nil
	}
	p, err := rc.fetchPolicy(ctx, hash)
	if err != nil {
		return have, false, err
	}
	return p, true, nil
}

// isAhead reports whether a cutoff of a is at least cutoffStep above that of the same rule in b.
func isAhead(a, b expiry.Policy) bool {
	for i := range a {
		if a[i].Cutoff >= b[i].Cutoff+cutoffStep.Milliseconds() {
			return true
		}
	}
	return false
}
