// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/query/syntax"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// Retention is the part of api.RetentionOptions that admin calls use. The fields are documented
// there.
type Retention struct {
	Preview func(context.Context, expiry.Policy) (*expiry.Preview, error)
	Limits  func() expiry.Limits
	Hidden  func() *expiry.Hidden
	Choice  func() imports.Choice
}

// previewRetention estimates the effect of the policy file in the request body. It changes nothing.
func (a *API) previewRetention(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	text, err := io.ReadAll(io.LimitReader(r.Body, expiry.MaxFileBytes+1))
	if err != nil {
		return adminResult{}, httpapi.BadData(fmt.Errorf("read the policy: %w", err))
	}
	if len(r.PostForm) > 0 {
		return adminResult{}, httpapi.BadData(errors.New("send the policy file as the request body, with Content-Type: application/yaml"))
	}
	if err := syntax.CheckExpansion(expiry.Selectors(text)...); err != nil {
		return adminResult{}, httpapi.BadData(fmt.Errorf("invalid retention policy: %w", err))
	}
	rules, err := expiry.Parse(text)
	if err != nil {
		return adminResult{}, httpapi.BadData(fmt.Errorf("invalid retention policy: %w", err))
	}
	if err := a.cfg.Gate.AwaitLatest(r.Context()); err != nil {
		return adminResult{}, err
	}
	if !a.previewing.CompareAndSwap(false, true) {
		return adminResult{}, httpapi.Error{Err: errors.New("another preview is running on this node"), Code: http.StatusServiceUnavailable, Type: "unavailable"}
	}
	defer a.previewing.Store(false)
	ctx, cancel := progress.Watch(r.Context(), progress.StallTimeout)
	defer cancel()
	result, err := a.cfg.Retention.Preview(ctx, rules)
	if err != nil {
		return adminResult{}, err
	}
	result.Warnings = slices.Concat(expiry.Warnings(text), result.Warnings)
	for _, rule := range rules {
		result.Warnings = append(result.Warnings, a.unstoredLabels().Warnings(rule.Selector(), rule.Matchers)...)
	}
	return adminResult{data: result}, nil
}
