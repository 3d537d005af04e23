// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/prometheus/model/timestamp"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/readgate"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/compaction"
	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// cardinalityParams are the parameters of /api/v1/status/tsdb that Prometheus lacks.
var cardinalityParams = []string{"match[]", "start", "end", "date", "focusLabel", "topN", "sortBy"}

const (
	cardinalityRoute        = "/api/v1/status/tsdb"
	defaultCardinalityRange = time.Hour
	// The limits are the same as in Prometheus.
	defaultCardinalityLimit, maxCardinalityLimit = 10, 10000
)

// withCardinality passes a request to plain unless it has any of cardinalityParams.
func (a *API) withCardinality(plain http.HandlerFunc) http.HandlerFunc {
	own := a.site.withCORSAndCompression(a.read(cardinalityRoute, a.cardinality))
	return func(w http.ResponseWriter, r *http.Request) {
		if slices.ContainsFunc(cardinalityParams, httpapi.Form(r).Has) {
			own(w, r)
		} else {
			plain(w, r)
		}
	}
}

// cardinality asks no other node, because each one has all series.
func (a *API) cardinality(w http.ResponseWriter, r *http.Request) {
	request, err := a.parseCardinality(r)
	if err != nil {
		httpapi.RespondError(w, httpapi.BadData(err))
		return
	}
	warnings := a.limitToLocalStorage(&request)
	for i, matchers := range request.Selectors {
		unstored := httpapi.UnstoredLabels{External: a.externalLabels(), Replica: a.cfg.FSM.Settings().ReplicaLabelNames()}
		warnings = append(warnings, unstored.Warnings(r.Form["match[]"][i], matchers)...)
	}
	if a.cfg.Status.Island() != "" {
		warnings = append(warnings, "this node is in island mode: the samples that it has scraped on its own are not counted")
	}
	status, err := a.countSeries(r.Context(), request)
	if err != nil {
		httpapi.RespondError(w, err)
		return
	}
	status.Warnings = warnings
	httpapi.Respond(w, status, warnings...)
}

// countSeries takes turns with the queries, and has their timeout.
func (a *API) countSeries(ctx context.Context, request querier.CardinalityRequest) (*querier.CardinalityStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(a.cfg.Reads.Timeout, readgate.MaxWait))
	defer cancel()
	read := readbudget.FromContext(ctx)
	defer read.ReleaseTurn()
	ctx, task := a.scheduler.Schedule(ctx, read)
	defer task.End()
	status, err := querier.CountSeries(ctx, a.cfg.FSM.Storage(), request)
	if errors.Is(err, context.DeadlineExceeded) {
		err = errors.New("the series could not be counted within --query.timeout: select fewer series or a shorter time range")
		return nil, httpapi.Error{Err: err, Code: http.StatusGatewayTimeout}
	}
	return status, cmp.Or(read.Err(), err)
}

// limitToLocalStorage shortens a range that extends beyond the samples on this node, because the
// empty time would lower the rate of new series. It warns if older samples may have existed.
func (a *API) limitToLocalStorage(r *querier.CardinalityRequest) (warnings []string) {
	latest := max(a.cfg.FSM.MaxTime(), time.Now().UnixMilli())
	r.Cutoff = a.cfg.FSM.Cutoff()
	oldest := min(max(a.cfg.FSM.Storage().StartTime(), r.Cutoff), latest)
	// The first uploaded block begins with the partition of the first sample.
	uploaded := a.cfg.Oldest()
	if uploaded < max(r.Cutoff, compaction.Window(oldest, compaction.Partition)*compaction.Partition) {
		r.Cutoff = oldest
	}
	if r.Start < r.Cutoff {
		warnings = append(warnings, fmt.Sprintf("samples before %s are not counted, because they have expired or are only in object storage",
			timestamp.Time(r.Cutoff).Format(time.RFC3339)))
	}
	if r.Start <= latest && oldest <= r.End {
		r.End = min(r.End, latest)
		// The first minutes of a new cluster must not be extrapolated to an hour.
		r.Start = max(r.Start, min(oldest, r.End-defaultCardinalityRange.Milliseconds()))
	}
	return warnings
}

func (a *API) parseCardinality(r *http.Request) (out querier.CardinalityRequest, err error) {
	for _, text := range r.Form["match[]"] {
		matchers, err := a.cfg.Parser.ParseMetricSelector(text)
		if err != nil {
			return out, fmt.Errorf("invalid parameter %q: %w", "match[]", err)
		}
		out.Selectors = append(out.Selectors, matchers)
	}
	out.FocusLabel, out.Limit = r.FormValue("focusLabel"), defaultCardinalityLimit
	for _, name := range []string{"topN", "limit"} {
		out.Limit, err = strconv.Atoi(cmp.Or(r.FormValue(name), strconv.Itoa(out.Limit)))
		if err != nil || out.Limit < 1 || out.Limit > maxCardinalityLimit {
			return out, fmt.Errorf("%s must be a number from 1 to %d", name, maxCardinalityLimit)
		}
	}
	out.SortBy = cmp.Or(querier.Order(r.FormValue("sortBy")), querier.BySeries)
	if !slices.Contains([]querier.Order{querier.BySeries, querier.ByChurn, querier.ByBytes}, out.SortBy) {
		return out, errors.New("sortBy must be series, churn or bytes")
	}
	if r.FormValue("date") != "" {
		out.Start, out.End, err = dateParam(r)
	} else {
		out.Start, out.End, err = recentRangeParams(r, a.cfg.FSM.MaxTime())
	}
	return out, err
}

// dateParam returns the first and the last millisecond of the day in the date parameter.
func dateParam(r *http.Request) (mint, maxt int64, err error) {
	if r.FormValue("start") != "" || r.FormValue("end") != "" {
		return 0, 0, errors.New("date cannot be combined with start or end")
	}
	day, err := time.Parse(time.DateOnly, r.FormValue("date"))
	if err != nil {
		return 0, 0, fmt.Errorf("invalid parameter %q: %q is not a day in the form YYYY-MM-DD", "date", r.FormValue("date"))
	}
	return day.UnixMilli(), day.AddDate(0, 0, 1).UnixMilli() - 1, nil
}

// recentRangeParams is like httpapi.RangeParams, but by default the range ends with the newest
// sample and has the length defaultCardinalityRange.
func recentRangeParams(r *http.Request, newest int64) (mint, maxt int64, err error) {
	mint, maxt, err = httpapi.RangeParams(r)
	if err != nil {
		return 0, 0, err
	}
	now := time.Now().UnixMilli()
	if newest == storage.NoTime {
		newest = now
	}
	if r.FormValue("end") == "" {
		maxt = max(mint, newest)
	}
	if r.FormValue("start") == "" {
		mint = min(maxt, now) - defaultCardinalityRange.Milliseconds()
	}
	if mint > maxt {
		return 0, 0, httpapi.ErrEndBeforeStart
	}
	return mint, maxt, nil
}
