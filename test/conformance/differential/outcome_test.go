// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/stats"

	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// outcome is all that a client can observe of a query. A failed query has only an error.
type outcome struct {
	err     error
	invalid bool // The query was rejected before its evaluation.

	valueType   parser.ValueType
	series      promql.Matrix // also holds the results of the other types
	annotations []string
	stats       stats.QuerySamples

	method query.Method // only for our engine
}

func askStock(t testing.TB, data promstorage.Queryable, q request) (o outcome) {
	if q.features.queryCost {
		data = withoutEmptySeries(data)
	}
	execStock(t, data, q, o.record)
	return o
}

func askOurs(t testing.TB, store *storage.Store, q request) (o outcome) {
	q.repeated = q.rule
	o.method = execOurs(t, store, q, o.record)
	return o
}

// record copies the result, because closing the query recycles its points.
func (o *outcome) record(query promql.Query, result *promql.Result) {
	if o.err, o.invalid = result.Err, query == nil; o.invalid {
		return
	}
	if o.stats = *query.Stats().Samples; o.err != nil {
		return
	}
	warnings, infos := result.Warnings.AsStrings(query.String(), 0, 0)
	o.valueType, o.annotations = result.Value.Type(), append(warnings, infos...)
	for _, s := range asMatrix(result.Value) {
		s.Floats, s.Histograms = slices.Clone(s.Floats), slices.Clone(s.Histograms)
		for i, p := range s.Histograms {
			s.Histograms[i].H = p.H.Copy()
		}
		o.series = append(o.series, s)
	}
}

func asMatrix(v parser.Value) (m promql.Matrix) {
	switch v := v.(type) {
	case promql.Matrix:
		return v
	case promql.Scalar:
		return promql.Matrix{{Floats: []promql.FPoint{{T: v.T, F: v.V}}}}
	case promql.String:
		return promql.Matrix{{Metric: labels.FromStrings("string", v.V), Floats: []promql.FPoint{{T: v.T}}}}
	case promql.Vector:
		for _, x := range v {
			if x.H != nil {
				m = append(m, promql.Series{Metric: x.Metric, Histograms: []promql.HPoint{{T: x.T, H: x.H}}})
			} else {
				m = append(m, promql.Series{Metric: x.Metric, Floats: []promql.FPoint{{T: x.T, F: x.F}}})
			}
		}
	}
	return m
}

// errorType returns the errorType of Prometheus's API, which decides the HTTP status.
func (o outcome) errorType() string {
	switch {
	case o.err == nil:
		return "none"
	case o.invalid:
		return "bad_data"
	case is[promql.ErrQueryCanceled](o.err):
		return "canceled"
	case is[promql.ErrQueryTimeout](o.err):
		return "timeout"
	case is[promql.ErrTooManySeries](o.err), is[promql.ErrTooManySamplesRead](o.err):
		return "cost_limit"
	case is[promql.ErrStorage](o.err):
		return "internal"
	case errors.Is(o.err, context.Canceled):
		return "canceled"
	}
	return "execution"
}

func is[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}

// refused reports whether our engine has rejected a query that was given little memory.
func refused(q request, err error) bool { return q.memory > 0 && is[*readbudget.Error](err) }
