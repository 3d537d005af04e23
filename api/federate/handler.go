// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package federate implements Prometheus's /federate endpoint, which serves the latest
// sample of selected series in an exposition format. Prometheus's own handler cannot be imported
// without its whole web server.
package federate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Config holds the dependencies and options of a Handler.
type Config struct {
	Queryable storage.Queryable
	Parser    parser.Parser
	// Lookback is the maximum age of the samples that are served.
	Lookback time.Duration
	// ExternalLabels returns the labels to add to each series that lacks them.
	ExternalLabels func() labels.Labels
	Logger         *slog.Logger
	Registerer     prometheus.Registerer
}

// Handler serves federation requests. Safe for concurrent use.
type Handler struct {
	cfg              Config
	failed, warnings prometheus.Counter
}

// New returns a Handler and registers its metrics.
func New(cfg Config) *Handler {
	with := promauto.With(cfg.Registerer)
	return &Handler{
		cfg: cfg,
		failed: with.NewCounter(prometheus.CounterOpts{
			Name: "prometheus_web_federation_errors_total",
			Help: "Total number of errors that occurred while sending federation responses.",
		}),
		warnings: with.NewCounter(prometheus.CounterOpts{
			Name: "prometheus_web_federation_warnings_total",
			Help: "Total number of warnings that occurred while sending federation responses.",
		}),
	}
}

// ServeHTTP serves the series selected by the match[] parameters.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := r.ParseForm(); err != nil {
		http.Error(w, fmt.Sprintf("error parsing form values: %v", err), http.StatusBadRequest)
		return
	}
	selectors, err := h.cfg.Parser.ParseMetricSelectors(r.Form["match[]"])
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	samples, warnings, err := h.latestSamples(r.Context(), selectors, time.Now())
	if len(warnings) > 0 {
		h.cfg.Logger.Debug("Federation select returned warnings", "warnings", warnings)
		h.warnings.Add(float64(len(warnings)))
	}
	if err != nil {
		h.failed.Inc()
		classified, _ := errors.AsType[httpapi.Error](err)
		http.Error(w, err.Error(), cmp.Or(classified.Code, http.StatusInternalServerError))
		return
	}
	format := federationFormat(r.Header)
	w.Header().Set("Content-Type", string(format))
	out := newExposition(expfmt.NewEncoder(w, format), format, h.cfg.ExternalLabels())
	for _, s := range samples {
		if err = out.add(s); errors.Is(err, errNameless) {
			h.cfg.Logger.Warn("Ignoring nameless metric during federation", "metric", s.Metric)
			err = nil
		} else if err != nil {
			break
		}
	}
	if err = errors.Join(err, out.flush()); err != nil {
		h.failed.Inc()
		h.cfg.Logger.Error("Federation failed", "err", err)
		panic(http.ErrAbortHandler) // The scraper would take the missing series for ended.
	}
}

// latestSamples returns the latest sample of each selected series, sorted by metric name. Stale
// series are omitted, because no exposition format can represent a staleness marker.
func (h *Handler) latestSamples(
	ctx context.Context, selectors [][]*labels.Matcher, now time.Time,
) ([]promql.Sample, annotations.Annotations, error) {
	mint, maxt := now.Add(-h.cfg.Lookback).UnixMilli(), now.UnixMilli()
	q, err := h.cfg.Queryable.Querier(mint, maxt)
	if err != nil {
		return nil, nil, err
	}
	defer q.Close()
	ctx = seriesutil.WithFlags(ctx, seriesutil.LatestOnly)
	var sets []storage.SeriesSet
	for _, matchers := range selectors {
		sets = append(sets, q.Select(ctx, true, &storage.SelectHints{Start: mint, End: maxt}, matchers...))
	}
	set := storage.NewMergeSeriesSet(sets, 0, storage.ChainedSeriesMerge)
	var (
		out  []promql.Sample
		it   chunkenc.Iterator
		last = storage.NewMemoizedEmptyIterator(h.cfg.Lookback.Milliseconds())
	)
	for set.Next() {
		series := set.At()
		it = series.Iterator(it)
		last.Reset(it)
		s := promql.Sample{Metric: series.Labels()}
		found := latest(last, maxt, &s)
		if err := last.Err(); err != nil {
			return nil, set.Warnings(), err
		}
		if found && s.T >= mint && !stale(s) {
			out = append(out, s)
		}
	}
	slices.SortStableFunc(out, func(a, b promql.Sample) int {
		return strings.Compare(a.Metric.Get(model.MetricNameLabel), b.Metric.Get(model.MetricNameLabel))
	})
	return deduplicate(out, h.cfg.ExternalLabels()), set.Warnings(), set.Err()
}

// deduplicate keeps only the latest sample among series that become identical once the external
// labels are added.
func deduplicate(all []promql.Sample, external labels.Labels) []promql.Sample {
	hasExternal := func(s promql.Sample) (has bool) {
		external.Range(func(l labels.Label) { has = has || s.Metric.Has(l.Name) })
		return has
	}
	if !slices.ContainsFunc(all, hasExternal) {
		return all
	}
	index := map[uint64]int{}
	out := all[:0]
	for _, s := range all {
		b := labels.NewBuilder(s.Metric)
		external.Range(func(l labels.Label) {
			if !s.Metric.Has(l.Name) {
				b.Set(l.Name, l.Value)
			}
		})
		h := b.Labels().Hash()
		i, seen := index[h]
		switch {
		case !seen:
			index[h] = len(out)
			out = append(out, s)
		case s.T > out[i].T:
			out[i] = s
		}
	}
	return out
}

// latest stores the last sample at or before maxt in s, and reports whether there is one.
func latest(it *storage.MemoizedSeriesIterator, maxt int64, s *promql.Sample) bool {
	switch it.Seek(maxt) {
	case chunkenc.ValFloat:
		s.T, s.F = it.At()
	case chunkenc.ValHistogram, chunkenc.ValFloatHistogram:
		s.T, s.H = it.AtFloatHistogram()
	default:
		s.T = maxt + 1
	}
	if s.T <= maxt {
		return true
	}
	var found bool
	_, s.T, s.F, s.H, found = it.PeekPrev()
	return found
}

func stale(s promql.Sample) bool {
	return value.IsStaleNaN(s.F) || s.H != nil && value.IsStaleNaN(s.H.Sum)
}

// federationFormat negotiates as Prometheus 3.16 does. A scraper asks for UTF-8 names only in the
// newer formats, which federation does not serve, and expfmt would ignore that request with them.
func federationFormat(h http.Header) expfmt.Format {
	served := []expfmt.Format{
		expfmt.NewFormat(expfmt.TypeProtoDelim), expfmt.NewFormat(expfmt.TypeProtoText),
		expfmt.NewFormat(expfmt.TypeProtoCompact), expfmt.NewFormat(expfmt.TypeTextPlain),
	}
	preferred := expfmt.NegotiateAccept(h, append(served, expfmt.FmtText_1_0_0, expfmt.NewFormat(expfmt.TypeOpenMetrics))...)
	return expfmt.NegotiateAccept(h, served...).WithEscapingScheme(preferred.ToEscapingScheme())
}
