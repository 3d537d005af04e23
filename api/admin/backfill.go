// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/rules/backfill"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
	"github.com/deucaliondb/deucalion/storage/querystats"
)

// Backfill holds the dependencies that only the backfill of rules has.
type Backfill struct {
	// Source is the storage that Engine queries.
	Source storage.Queryable
	Engine promql.QueryEngine
	// Queries records the evaluations. It may be nil.
	Queries *querystats.Recorder
	// Oldest returns the time of the oldest sample, in milliseconds.
	Oldest        func() int64
	LookbackDelta time.Duration
	// PrometheusConfig returns the current configuration.
	PrometheusConfig func() config.Config
	// FileGroups returns the groups of the cluster's rule files that an ID selects.
	FileGroups func(context.Context, rulestore.ID) ([]rulestore.Group, error)
}

// backfillRules evaluates recording rules over the first slice of a time range, and imports the
// results.
func (a *API) backfillRules(_ http.ResponseWriter, r *http.Request) (res adminResult, err error) {
	now, report := time.Now(), backfill.Report{}
	if report.Start, report.End, err = backfillRange(r, now); err != nil {
		return res, httpapi.BadData(err)
	}
	if err := checkBackfillSize(r.Form["rules"], r.Form["filename"]); err != nil {
		return res, err
	}
	ctx, cancel := progress.Watch(r.Context(), progress.StallTimeout)
	defer cancel()
	if err := a.backfills.Start(ctx); err != nil {
		return res, fmt.Errorf("wait for other backfills on this node: %w", err)
	}
	defer a.backfills.Done()
	defer a.backfilled.Release()
	// Another node may have imported the previous slice.
	if err := a.cfg.Gate.AwaitLatest(ctx); err != nil {
		return res, err
	}
	groups, err := a.backfillGroups(r)
	if err != nil {
		return res, err
	}
	slice, err := a.evaluateSlice(r.WithContext(ctx), groups, &report, a.cfg.Imports.Retention(), now)
	if err != nil {
		return res, err
	}
	report.Next, report.Rules, report.State, report.Repair = slice.Next, slice.Rules, slice.State, slice.Repair
	report.Warnings = append(report.Warnings, slice.Warnings...)
	if slices.ContainsFunc(report.Rules, func(r backfill.RuleReport) bool { return r.Expired > 0 }) {
		limits := a.cfg.Imports.Limits(a.cfg.Retention.Choice())
		if limits.IsDefault() && report.Start < imports.OldestUsual(now) {
			return res, httpapi.BadData(fmt.Errorf("%w for the series that match no rule of its policy, which would drop the older results; "+
				"add a rule that keeps them, set --storage.tsdb.retention.time, or choose a later start", imports.ErrDefaultRetention))
		}
		report.Warnings = append(report.Warnings, "left out samples that the retention policy expires; to keep them, change the policy and backfill again")
	}
	down, err := a.importSlice(ctx, slice)
	for _, id := range down {
		report.Warnings = append(report.Warnings, fmt.Sprintf("node %s is down, and receives the samples when it returns", id))
	}
	return adminResult{data: report}, err
}

// evaluateSlice limits the report's time range to the retention, and evaluates its first slice.
func (a *API) evaluateSlice(r *http.Request, groups backfillGroups, report *backfill.Report, local imports.Retention, now time.Time) (*backfill.Slice, error) {
	plan, err := backfill.NewPlan(groups.selected, a.cfg.Backfill.PrometheusConfig().GlobalConfig, a.cfg.Parser, slices.Concat(groups.unselected, groups.loaded)...)
	if err != nil {
		return nil, httpapi.BadData(err)
	}
	previous, err := plan.ParseState(r.FormValue("state"))
	if err != nil {
		return nil, httpapi.BadData(err)
	}
	report.Fingerprint, report.Warnings = plan.Fingerprint(a.cfg.FSM.Settings().ClusterID), append([]string{}, plan.Warnings...)
	report.Revision = fmt.Sprintf("%d-%.16s", a.cfg.FSM.LastDelete(), a.cfg.FSM.RetentionPolicy().Hash())
	retained, err := a.limitToRetention(report, local, now)
	if err != nil {
		return nil, httpapi.BadData(err)
	}
	policy := a.cfg.FSM.RetentionState().Hiding().At(now.UnixMilli())
	if err := plan.LimitToInput(report, policy, a.cfg.Backfill.LookbackDelta); err != nil {
		return nil, httpapi.BadData(err)
	}
	slice, err := plan.Evaluate(r.Context(), backfill.Options{
		Engine: a.cfg.Backfill.Engine, Budget: a.cfg.Budget, LookbackDelta: a.cfg.Backfill.LookbackDelta, Now: now,
		Queries: a.cfg.Backfill.Queries, Caller: web.SenderOf(r), Memory: a.backfilled, Previous: previous,
		Source: a.cfg.Backfill.Source, Stored: a.cfg.Stored, Cutoff: policy.Cutoff, Retained: retained, Oldest: a.cfg.Backfill.Oldest(),
	}, report.Start, report.End)
	missing, lacksHistory := errors.AsType[*backfill.MissingHistoryError](err)
	switch {
	case lacksHistory:
		return nil, httpapi.BadData(fmt.Errorf("%w; %s", missing, groups.howToAdd(missing.Groups)))
	case errors.Is(err, backfill.ErrTooLarge), errors.Is(err, context.Canceled), errors.As(err, new(promql.ErrTooManySamples)):
		return nil, httpapi.Error{Err: err, Code: http.StatusUnprocessableEntity}
	}
	return slice, err
}

// backfillRange returns the requested time range, without its part in the future.
func backfillRange(r *http.Request, now time.Time) (mint, maxt int64, _ error) {
	start, startErr := parsePastTime("start", r.FormValue("start"), now)
	end, endErr := parsePastTime("end", cmp.Or(r.FormValue("end"), "now"), now)
	switch {
	case startErr != nil || endErr != nil:
		return 0, 0, cmp.Or(startErr, endErr)
	case start.After(now):
		return 0, 0, errors.New("the start is in the future")
	case start.After(end):
		return 0, 0, errors.New("the start is after the end")
	}
	return max(start.UnixMilli(), 0), min(end.UnixMilli(), now.UnixMilli()), nil
}

// parsePastTime is like httpapi.ParseTime, but also accepts an age, and a UTC date with an optional
// time.
func parsePastTime(name, s string, now time.Time) (time.Time, error) {
	if s == "now" {
		return now, nil
	}
	if t, err := httpapi.ParseTime(s); err == nil {
		return t, nil
	}
	if age, err := model.ParseDuration(strings.TrimPrefix(strings.TrimPrefix(s, "now-"), "-")); err == nil {
		return now.Add(-time.Duration(age)), nil
	}
	for _, layout := range []string{time.DateOnly, time.DateTime} {
		if t, err := time.Parse(layout, s); err == nil {
			return t, nil
		}
	}
	return now, fmt.Errorf("invalid %s %.100q: use an age such as 30d, a date such as 2026-01-31, RFC 3339 or Unix seconds", name, s)
}

// limitToRetention moves the start of a backfill to the oldest time that the cluster keeps, and
// returns that time.
func (a *API) limitToRetention(report *backfill.Report, local imports.Retention, now time.Time) (int64, error) {
	// A cluster without recent samples has no cutoff yet, and would drop the results at its next write.
	oldest, settings := local.Agreed, a.cfg.FSM.Settings()
	if settings.Bucket {
		kept := a.cfg.FSM.RetentionState().Hiding().Extend(settings.BucketRetention)
		if kept == 0 {
			return 0, nil
		}
		oldest = min(local.Agreed, now.Add(-kept).UnixMilli())
	}
	const remedy = "to keep older samples, raise the retention or set a retention policy"
	limit := timeutil.FormatMillis(oldest)
	switch {
	case report.End < oldest:
		return 0, fmt.Errorf("the time range is older than the retention, which reaches back to %s; %s", limit, remedy)
	case report.Start < oldest:
		report.Start = oldest
		report.Warnings = append(report.Warnings, fmt.Sprintf("skipped the time before %s, which is older than the retention; %s", limit, remedy))
	case report.Start < local.Expected && !settings.Bucket:
		report.Warnings = append(report.Warnings, "the retention is about to drop the start of the time range; "+remedy)
	}
	return oldest, nil
}

// importSlice writes the samples to a block and imports it. It returns the nodes that are down.
func (a *API) importSlice(ctx context.Context, slice *backfill.Slice) (down []string, _ error) {
	m := tsdb.BlockMeta{ULID: ulid.Make()}
	if m.MinTime, m.MaxTime = slice.Bounds(); m.MinTime >= m.MaxTime {
		return nil, nil
	}
	var dir string
	err := a.cfg.FSM.Storage().DiskBudget().ReserveWhile(ctx, diskbudget.Import, func(ctx context.Context) (err error) {
		dir, _, err = a.cfg.Imports.Export(ctx, slice, m)
		return err
	})
	defer os.RemoveAll(dir) // If this fails, the next restart removes the directory.
	if err != nil {
		return nil, err
	}
	imported, err := a.cfg.Imports.ImportBlocks(ctx, imports.Options{}, dir)
	switch {
	case errors.Is(err, imports.ErrRejected):
		return nil, httpapi.BadData(err)
	case err != nil:
		return nil, err
	}
	return a.cfg.Cluster.Requests.AwaitAll(ctx, imported.Index, "")
}
