// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// RetentionOptions provides the parts of the retention policy that depend on this node's
// configuration.
type RetentionOptions struct {
	// Own returns the settings.Retention.Policy of this node, and how long the cluster keeps the series
	// that match no rule.
	Own func() (policy string, otherSeries time.Duration)
	// Paused reports whether the policy in effect lacks a majority.
	Paused func() bool
	// NoQuorum reports whether too few voters respond for any policy to have a majority.
	NoQuorum func() bool
	// Preview estimates the effect of the rules of a policy file.
	Preview func(context.Context, expiry.Policy) (*expiry.Preview, error)
	// Limits returns the limits that apply in addition to a policy.
	Limits func() expiry.Limits
	// Hidden describes the undo window. It returns nil if none is open.
	Hidden func() *expiry.Hidden
	// Choice tells a chosen retention from the default one.
	Choice func() imports.Choice
}

// RetentionStatus is the response of /api/v1/status/retention.
type RetentionStatus struct {
	// Policy is the hash of the policy in effect, or "none".
	Policy string `json:"policy"`
	// Paused reports that no majority has that policy any more, so that its cutoffs do not advance.
	Paused bool `json:"paused"`
	// Rules ends with the default rule, whose selector is empty.
	Rules expiry.Policy `json:"rules"`
	// NodePolicy is the hash of the policy that this node has loaded, or "none".
	NodePolicy string   `json:"node_policy"`
	Warnings   []string `json:"warnings,omitempty"`
	// Limits apply in addition to the rules.
	Limits expiry.Limits `json:"limits,omitzero"`
	// UndoWindow is a duration as in a flag. It is empty until all nodes support the window.
	UndoWindow string `json:"undo_window,omitempty"`
	// Hidden is set during the undo window after a change of the retention.
	Hidden *expiry.Hidden `json:"hidden,omitempty"`
}

// retentionStatus serves the retention that is in effect.
func (a *API) retentionStatus(w http.ResponseWriter, r *http.Request) {
	own, otherSeries := a.cfg.Retention.Own()
	state := a.cfg.FSM.RetentionState()
	p := state.Hiding()
	s := RetentionStatus{
		Policy: expiry.Name(state.Policy.Hash()), Rules: p, NodePolicy: expiry.Name(own),
		Paused: a.cfg.Retention.Paused(), Limits: a.cfg.Retention.Limits(), Hidden: a.cfg.Retention.Hidden(),
	}
	if state.Times.Known() {
		s.UndoWindow = expiry.FormatRetention(state.UndoWindow())
	}
	if !p.HasDefault() {
		s.Rules = append(p[:len(p):len(p)], expiry.Rule{Retention: otherSeries, Cutoff: expiry.NoCutoff})
	}
	switch {
	case !s.Paused:
	case a.cfg.Retention.NoQuorum():
		s.Warnings = append(s.Warnings, fmt.Sprintf("the policy is paused because there is no quorum: node %s cannot reach a majority of the voters; "+
			"it resumes once the quorum is restored, and `deucalion peers` shows which nodes are unreachable", a.id))
	case a.cfg.FSM.Storage().LowDisk():
		s.Warnings = append(s.Warnings, fmt.Sprintf("the policy is paused, and node %s is low on disk space; "+
			"another policy takes effect once a majority of the nodes has it and has enough space to write to the log", a.id))
	default:
		s.Warnings = append(s.Warnings, "the policy is paused because no majority of the nodes has it, so old samples may fill the disks; "+
			`give all nodes the same --storage.retention.policy-file, with "rules: []" to remove the policy`)
	}
	before, purged, _ := kv.PurgedBefore.Get(a.cfg.FSM)
	inUndoWindow := state.Grace != nil
	if purged && inUndoWindow {
		s.Warnings = append(s.Warnings, fmt.Sprintf("the nodes were short of space, and have already removed the expired samples before %s; "+
			"only a bucket or a backup can return those", timeutil.FormatMillis(before)))
	}
	switch {
	case s.NodePolicy == s.Policy:
	case own == "":
		s.Warnings = append(s.Warnings, fmt.Sprintf("node %s runs without --storage.retention.policy-file", a.id))
	default:
		s.Warnings = append(s.Warnings, fmt.Sprintf("node %s has another policy (%s), which is not in effect; "+
			"a policy takes effect once all nodes support it and a majority has loaded it", a.id, s.NodePolicy))
	}
	s.Warnings = append(s.Warnings, a.retentionDifferences(r.Context())...)
	httpapi.Respond(w, s)
}

// retentionDifferences describes the nodes whose retention settings are not in effect.
func (a *API) retentionDifferences(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, clusterStatusTimeout)
	defer cancel()
	return settings.RetentionWarnings(a.cluster.Reporter.PollMembers(ctx))
}
