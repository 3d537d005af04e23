// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/deucaliondb/deucalion/internal/expiry"
	"github.com/deucaliondb/deucalion/internal/preview"
)

// RetentionOptions provides the parts of the retention policy that depend on this node's
// configuration. Both functions are optional.
type RetentionOptions struct {
	// Own returns the cluster.Retention.Policy of this node, and how long it would keep the series
	// that match no rule.
	Own func() (policy string, otherSeries time.Duration)
	// Preview estimates the effect of the rules of a policy file.
	Preview func(context.Context, expiry.Policy) (*preview.Result, error)
}

// RetentionStatus is the response of /api/v1/status/retention.
type RetentionStatus struct {
	// Policy is the hash of the policy in effect, or "none".
	Policy string `json:"policy"`
	// Rules ends with the default rule, whose selector is empty.
	Rules expiry.Policy `json:"rules"`
	// NodePolicy is the hash of the policy that this node has loaded, or "none".
	NodePolicy string `json:"node_policy"`
}

// retentionStatus serves the retention policy that is in effect.
func (a *API) retentionStatus(w http.ResponseWriter, _ *http.Request) {
	own, otherSeries := "", expiry.Forever
	if a.cfg.Retention.Own != nil {
		own, otherSeries = a.cfg.Retention.Own()
	}
	p := a.cfg.FSM.RetentionPolicy()
	s := RetentionStatus{Policy: expiry.Name(p.Hash()), Rules: p, NodePolicy: expiry.Name(own)}
	if !p.HasDefault() {
		s.Rules = append(p[:len(p):len(p)], expiry.Rule{Retention: otherSeries, Cutoff: expiry.NoCutoff})
	}
	var warnings []string
	if s.NodePolicy != s.Policy {
		warnings = append(warnings, fmt.Sprintf("the retention policy of node %s (%s) is not in effect; "+
			"a policy takes effect once all nodes support it and a majority has loaded it", a.id, s.NodePolicy))
	}
	respond(w, s, warnings...)
}

// previewRetention estimates the effect of the policy file in the request body. It changes nothing.
func (a admin) previewRetention(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	if a.cfg.Retention.Preview == nil {
		return adminResult{}, badData(errors.New("this node cannot preview a retention policy"))
	}
	text, err := io.ReadAll(io.LimitReader(r.Body, expiry.MaxFileBytes+1))
	if err != nil {
		return adminResult{}, badData(fmt.Errorf("read the policy: %w", err))
	}
	if len(r.PostForm) > 0 {
		return adminResult{}, badData(errors.New("send the policy file as the request body, with Content-Type: application/yaml"))
	}
	rules, err := expiry.Parse(text)
	if err != nil {
		return adminResult{}, badData(fmt.Errorf("invalid retention policy: %w", err))
	}
	if err := a.awaitConsistency(r.Context(), Linearizable, 0); err != nil {
		return adminResult{}, err
	}
	if !a.previewing.CompareAndSwap(false, true) {
		return adminResult{}, apiError{error: errors.New("another preview is running on this node"), code: http.StatusServiceUnavailable, typ: "unavailable"}
	}
	defer a.previewing.Store(false)
	result, err := a.cfg.Retention.Preview(r.Context(), rules)
	return adminResult{data: result}, err
}
