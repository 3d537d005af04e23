// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/api/httpapi"
	own "github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

const exportRoute = readbudget.KindExport

// exportRequest selects the samples to export. Those up to the given position are left out, so that a
// client can resume on any node.
type exportRequest struct {
	selectors  [][]*labels.Matcher
	mint, maxt int64
	after      labels.Labels
	afterTime  int64
}

func (a *API) parseExport(r *http.Request) (e exportRequest, err error) {
	params := httpapi.Form(r)
	// VictoriaMetrics has other formats, and a client that asks for one cannot read JSON lines.
	format := params.Get("format")
	if format != "" && format != "json" {
		return e, fmt.Errorf(`the format %q is not supported; remove the parameter "format" to get JSON lines`, format)
	}
	e.selectors, e.mint, e.maxt, err = httpapi.SelectionParams(r, a.cfg.Parser)
	if err != nil || !params.Has("after") {
		return e, err
	}
	if err := json.Unmarshal([]byte(params.Get("after")), &e.after); err != nil {
		return e, fmt.Errorf(`invalid parameter "after": %w`, err)
	}
	e.afterTime, err = strconv.ParseInt(params.Get("after_timestamp"), 10, 64)
	if err != nil || e.afterTime == math.MaxInt64 {
		return e, errors.New(`the parameter "after" needs "after_timestamp" in milliseconds`)
	}
	return e, nil
}

// export streams stored samples as JSON lines, sorted by series and time. Unlike remote read, it adds
// no external labels, so an import restores the same series.
func (a *API) export(w http.ResponseWriter, r *http.Request) {
	request, err := a.parseExport(r)
	if err != nil {
		httpapi.RespondError(w, httpapi.BadData(err))
		return
	}
	w.Header().Set("Content-Type", "application/stream+json")
	out := newExportWriter(w)
	err = a.writeExport(r.Context(), request, out)
	switch {
	case err == nil:
		out.finish()
	case !out.started:
		httpapi.RespondError(w, err)
	case querystats.FromContext(r.Context()).Canceled():
		out.fail(readbudget.ErrCanceled)
	default:
		// If the cause persists, the request that resumes the export gets it as its response. That
		// needs the lines that are still in the compressor.
		_ = http.NewResponseController(w).Flush()
		a.logger.Warn("Export broke off", "err", err)
		panic(http.ErrAbortHandler)
	}
}

func (a *API) writeExport(ctx context.Context, e exportRequest, out *exportWriter) error {
	q, err := a.cfg.Usage.Queryable(a.cfg.Exact).Querier(e.mint, e.maxt)
	if err != nil {
		return err
	}
	defer q.Close()
	var sets []storage.SeriesSet
	for _, matchers := range e.selectors {
		sets = append(sets, q.Select(ctx, true, &storage.SelectHints{Start: e.mint, End: e.maxt}, matchers...))
	}
	set := seriesutil.MergeSets(querier.Overlay, sets...)
	var it chunkenc.Iterator
	for set.Next() {
		if ctx.Err() != nil { // A resumed export may skip many series without a write.
			return context.Cause(ctx)
		}
		series, from := set.At(), e.mint
		order := labels.Compare(series.Labels(), e.after)
		switch {
		case order < 0:
			continue
		case order == 0:
			from = max(from, e.afterTime+1)
		}
		out.beginSeries(series.Labels())
		it = series.Iterator(it)
		for typ := it.Seek(from); typ != chunkenc.ValNone && it.AtT() <= e.maxt; typ = it.Next() {
			if err := out.add(ctx, own.SampleAt(it, typ)); err != nil {
				return err
			}
		}
		if err := errors.Join(it.Err(), out.endLine(ctx)); err != nil {
			return err
		}
	}
	// A warning would mean that samples are missing.
	return errors.Join(append(set.Warnings().AsErrors(), set.Err())...)
}
