// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/internal/progress"
)

const (
	deletePreviewPath = "/api/v1/admin/tsdb/delete_series/preview"
	// A dry run decodes the selected samples, which keeps one CPU busy.
	maxConcurrentDryRuns = 2
)

// previewDelete reports the samples that deleteSeries would remove. It has its own route, because
// Prometheus would ignore a parameter of delete_series, and delete the samples.
func (a *API) previewDelete(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	selectors, mint, maxt, err := httpapi.SelectionParams(r, a.cfg.Parser)
	if err != nil {
		return adminResult{}, httpapi.BadData(err)
	}
	ctx, cancel := progress.Watch(r.Context(), progress.StallTimeout)
	defer cancel()
	if err := a.dryRuns.Start(ctx); err != nil {
		return adminResult{}, fmt.Errorf("wait for other dry runs on this node: %w", err)
	}
	defer a.dryRuns.Done()
	if err := a.cfg.Gate.AwaitLatest(ctx); err != nil {
		return adminResult{}, err
	}
	warnings := a.deleteWarnings(r.Form["match[]"], selectors)
	d := DryRunDelete{
		Selectors: selectors, Mint: mint, Maxt: maxt,
		MaxCounted: MaxCounted, Newest: max(a.cfg.FSM.MaxTime(), time.Now().UnixMilli()),
	}
	result, err := a.countDelete(ctx, d, httpapi.QueryText(r))
	if err != nil {
		return adminResult{}, fmt.Errorf("cannot count the samples in this time range: %w", err)
	}
	result.Warnings = append(result.Warnings, warnings...)
	result.UnstoredLabels = a.unstoredLabels().Misleading(slices.Concat(selectors...))
	return adminResult{data: result}, nil
}

// countDelete runs a dry run within the memory budget of queries.
func (a *API) countDelete(ctx context.Context, d DryRunDelete, text string) (*DryRunResult, error) {
	ctx, read := a.cfg.Budget.Begin(ctx, deletePreviewPath, text)
	defer read.End()
	if err := read.Err(); err != nil {
		return nil, err
	}
	stored := a.cfg.Stored
	result, err := d.Count(ctx, stored)
	if err != nil {
		return nil, cmp.Or(read.Err(), err)
	}
	result.HiddenMaxTime = a.hiddenMaxTime(d)
	spares := true
	switch {
	case result.Series > 0:
		spares, err = d.sparesSeries(ctx, a.cfg.FSM.ExactQueryable(), stored)
	case result.HiddenMaxTime != nil: // Hidden series cannot be read, so the later ones stand in.
		d.Maxt = math.MaxInt64
		spares, err = d.sparesSeries(ctx, a.cfg.FSM.ExactQueryable(), stored)
	}
	// A metric that was named is no accident, even if it is the only one in a short time range.
	if err == nil && !spares && nameMetrics(d.Selectors) {
		d.Mint = math.MinInt64
		d.Maxt = math.MaxInt64
		spares, err = d.sparesSeries(ctx, a.cfg.FSM.ExactQueryable())
	}
	result.MatchesEverything = !spares
	return result, cmp.Or(read.Err(), err)
}

// nameMetrics reports whether each selector has the exact name of a metric.
func nameMetrics(selectors [][]*labels.Matcher) bool {
	isName := func(m *labels.Matcher) bool {
		return m.Name == model.MetricNameLabel && m.Type == labels.MatchEqual && m.Value != ""
	}
	for _, matchers := range selectors {
		if !slices.ContainsFunc(matchers, isName) {
			return false
		}
	}
	return true
}

// hiddenMaxTime returns DryRunResult.HiddenMaxTime.
func (a *API) hiddenMaxTime(d DryRunDelete) *int64 {
	if !a.hidesSamples() {
		return nil
	}
	state := a.cfg.FSM.RetentionState()
	before := state.Hiding().HighestCutoff()
	bucketShortened := state.KeptInBucket() > state.Times.Bucket
	hasBucket := state.Times.Bucket != 0
	switch {
	case state.BucketRemoved():
		before = max(before, a.cfg.FSM.Cutoff())
	case hasBucket && bucketShortened:
		before = max(before, time.Now().Add(-state.Times.Bucket).UnixMilli())
	}
	if before <= d.Mint {
		return nil
	}
	return new(min(before-1, d.Maxt))
}

// deleteWarnings returns the reasons why a delete may remove other samples than the user expects.
// texts are the selectors as the user wrote them.
func (a *API) deleteWarnings(texts []string, selectors [][]*labels.Matcher) (warnings []string) {
	for i, matchers := range selectors {
		unstored := a.unstoredLabels().Warnings(texts[i], matchers)
		warnings = append(warnings, unstored...)
		matchesUnlabeled := labels.Selector(matchers).Matches(labels.EmptyLabels())
		if len(unstored) == 0 && matchesUnlabeled {
			warnings = append(warnings, texts[i]+" matches every series that lacks its labels; add a metric name to narrow it")
		}
	}
	if a.hidesSamples() {
		warnings = append(warnings, "the retention has changed within the undo window: the delete also destroys any matching samples "+
			"that the change hides, which are not counted here; see `deucalion retention show`")
	}
	return warnings
}

// rejectDryRun returns an error if the parameters of a destructive call ask for a dry run, in any
// likely spelling. Serving the dry run instead would teach a habit that destroys data on servers
// that ignore the parameter.
func rejectDryRun(params url.Values) error {
	separators := strings.NewReplacer("_", "", "-", "")
	enabled := func(value string) bool {
		on, err := strconv.ParseBool(value)
		return on || err != nil
	}
	for name, values := range params {
		word := separators.Replace(strings.ToLower(name))
		meansDryRun := slices.Contains([]string{"dry", "dryrun", "preview"}, word)
		if meansDryRun && slices.ContainsFunc(values, enabled) {
			return fmt.Errorf("unknown parameter %q, so nothing was changed; for a dry run of a delete, use POST %s", name, deletePreviewPath)
		}
	}
	return nil
}
