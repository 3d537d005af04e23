// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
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
	have := rc.fsm.RetentionState()
	p, active, fetchErr := rc.agreedPolicy(ctx, v, have.Policy)
	rc.logPause(v, have.Policy, active)
	next := rc.nextState(v, have, p, active)
	_, never := rc.cluster.Newest()
	changed, hiding := p.Hash() != have.Policy.Hash(), have.Hiding()
	switch {
	case changed, !sameGracePeriod(have, next):
	case isAhead(hiding, hiding.At(min(rc.fsm.MaxTime(), never.UnixMilli()))):
		// The clocks were ahead and have been corrected. The old cutoffs could hide new samples.
	case !active || !isAhead(next.Hiding(), hiding):
		return fetchErr
	}
	if err := rc.replicate(ctx, v, have, next); err != nil {
		return fmt.Errorf("replicate the retention policy: %w", err)
	}
	if changed {
		rc.logChange(have.Policy, next)
	} else if have.Grace != nil && next.Grace == nil {
		rc.logger.Info("The grace period of the retention policy has ended; expired samples are now removed", "policy", expiry.Name(p.Hash()))
	}
	return fetchErr
}

// nextState returns the state that policy p should have now.
func (rc *controller) nextState(v votes, have expiry.State, p expiry.Policy, active bool) expiry.State {
	// One wrong clock must neither expire samples early nor shorten a grace period.
	sure, never := rc.cluster.Newest()
	now, until := sure.Add(-peers.MaxAhead).UnixMilli(), never.Add(expiry.GracePeriod-peers.MaxAhead).UnixMilli()
	previous, limit := have.Previous(), rc.finalAge(v)
	switch {
	case rc.fsm.Settings().MinVersion < entry.LevelGracePeriod:
	case p.Hash() != have.Policy.Hash():
		previous = have.ReplacedBy(p, until)
	case active:
		previous = slices.DeleteFunc(slices.Clone(previous), func(old expiry.Previous) bool { return old.Until <= now })
		for i := range previous {
			if previous[i].Until > until+expiry.GracePeriod.Milliseconds() { // A clock was far ahead.
				previous[i].Until = until
			}
		}
	case !rc.fsm.Settings().Bucket:
		deferred, _ := have.Deferred()
		limit = deferred.Retention
	}
	return expiry.NewState(p, previous, limit, min(rc.fsm.MaxTime(), now))
}

// finalAge returns the age at which the cluster's cutoff destroys samples, regardless of policies.
// It is 0 if there is none, or if a bucket keeps the samples.
func (rc *controller) finalAge(v votes) time.Duration {
	if rc.fsm.Settings().Bucket || rc.uploads(v).hold != math.MaxInt64 {
		return 0
	}
	return v.age()
}

// sameGracePeriod reports whether two states of one policy differ only in their cutoffs.
func sameGracePeriod(a, b expiry.State) bool {
	x, _ := a.Deferred()
	y, _ := b.Deferred()
	return x.Retention == y.Retention && slices.EqualFunc(a.Previous(), b.Previous(), func(a, b expiry.Previous) bool { return a.Until == b.Until })
}

// replicate commits the change from one state to the next.
func (rc *controller) replicate(ctx context.Context, v votes, have, next expiry.State) error {
	// The cutoff must take over from the deferred one first, or samples would reappear in between.
	if deferred, _ := have.Deferred(); len(next.Previous()) < len(have.Previous()) {
		if to := min(deferred.Cutoff, rc.timeCutoff(next.Extend(rc.finalAge(v)))); to > rc.fsm.Cutoff() {
			if err := rc.proposeCutoff(ctx, entry.EncodeCutoff(to)); err != nil {
				return err
			}
		}
	}
	e := entry.EncodeExpiry(entry.Expiry{Policy: next.Policy})
	if next.Grace != nil {
		e = entry.EncodeGracePeriod(entry.GracePeriod{State: next, Continues: next.Policy.Hash() == have.Policy.Hash()})
	}
	_, err := rc.cluster.ProposeAsLeader(ctx, e)
	return err
}

func (rc *controller) logPause(v votes, have expiry.Policy, active bool) {
	was := rc.paused
	switch rc.paused = !active && len(have) > 0; {
	case was, !rc.paused:
	case !HasQuorum(v):
		rc.logger.Warn("The retention policy is paused because no quorum of the voters responds; it resumes once the quorum is restored",
			"policy", have.Hash())
	default:
		rc.logger.Warn("The retention policy is paused because no majority of the voters has it or another policy file; "+
			`give all nodes the same --storage.retention.policy-file, with "rules: []" to remove the policy`, "policy", have.Hash())
	}
}

func (rc *controller) logChange(old expiry.Policy, next expiry.State) {
	logger := rc.logger.With("policy", expiry.Name(next.Policy.Hash()), "previous", expiry.Name(old.Hash()))
	logger.Info("A new retention policy is in effect")
	const event = "The new retention policy removes rules or can shorten retention"
	switch changes := strings.Join(next.Policy.Reductions(old), "; "); {
	case changes == "":
	case next.Grace == nil:
		logger.Warn(event+", and expired samples cannot be recovered because not all nodes are upgraded", "changes", changes)
	default:
		logger.Warn(event+"; if this is not intended, revert --storage.retention.policy-file on all nodes within 24 hours", "changes", changes)
	}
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
