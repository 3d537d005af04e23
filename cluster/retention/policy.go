// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

const (
	policyCallTimeout = 2 * time.Second
)

// policyFetcher returns the policy with the given hash from any node that has loaded it.
type policyFetcher func(ctx context.Context, hash string) (expiry.Policy, error)

// sharePolicy serves this node's policy to the leader, whose own file may be in the minority.
func sharePolicy(n *cluster.Node, own func() expiry.Policy) policyFetcher {
	protocol.RetentionPolicyCall.Handle(n.RPC, func(context.Context, struct{}) (expiry.Policy, error) { return own(), nil })
	return func(ctx context.Context, hash string) (_ expiry.Policy, failed error) {
		if p := own(); p.Hash() == hash {
			return p, nil
		}
		for _, id := range n.Roster.Servers() {
			if id == n.ID() {
				continue
			}
			call, cancel := context.WithTimeout(ctx, policyCallTimeout)
			p, err := protocol.RetentionPolicyCall.Do(call, n.RPC, id, struct{}{})
			cancel()
			if err == nil && p.Hash() == hash {
				return p, nil
			}
			failed = errors.Join(failed, err)
		}
		return nil, errors.Join(fmt.Errorf("no node has returned the retention policy %s", hash), failed)
	}
}

// IsPaused reports whether the policy in effect lacks a majority among the votes, so that no more
// samples expire under it.
func IsPaused(inEffect expiry.Policy, all []settings.RetentionVote) bool {
	agreed := votes(all).settings()
	return len(inEffect) > 0 && (!agreed.PolicyAgreed || agreed.Policy != inEffect.Hash())
}

// HasQuorum reports whether a majority of the voters has responded. Otherwise the policy is paused
// even if all nodes have the same file.
func HasQuorum(all []settings.RetentionVote) bool {
	return votes(all).tally().Holds(func(vote settings.RetentionVote) bool { return vote.Responded })
}

func (rc *controller) logPause(v votes, have expiry.Policy, active bool) {
	was := rc.paused
	rc.paused = !active && len(have) > 0
	switch {
	case was, !rc.paused:
	case !HasQuorum(v):
		rc.logger.Warn("The retention policy is paused because no quorum of the voters responds; it resumes once the quorum is restored",
			"policy", have.Hash())
	default:
		rc.logger.Warn("The retention policy is paused because no majority of the voters has it or another policy file; "+
			`give all nodes the same --storage.retention.policy-file, with "rules: []" to remove the policy`, "policy", have.Hash())
	}
}

// agreedPolicy returns the policy that should be in effect, and whether a majority supports it.
func (rc *controller) agreedPolicy(ctx context.Context, v votes, have expiry.Policy) (_ expiry.Policy, active bool, _ error) {
	agreed := v.settings()
	hash := agreed.Policy
	// A policy has a default rule if it extends the retention time of the nodes or of the bucket. A
	// forgotten flag must not drop the series that it keeps.
	flagMayBeForgotten := hash == "" && have.HasDefault()
	switch {
	case !agreed.PolicyAgreed, flagMayBeForgotten:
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
