// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
)

// source has one series for each metric, except that it fails or panics for the metrics that say so.
func source(name string) storage.Querier {
	return &storage.MockQuerier{SelectMockFunction: func(_ bool, _ *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
		switch metric := ms[0].Value; {
		case metric == "panics in "+name:
			panic(metric)
		case metric == "fails in "+name:
			return storage.ErrSeriesSet(errors.New(metric))
		}
		return NewList([]storage.Series{storage.NewListSeries(labels.FromStrings("source", name), nil)}, storage.EmptySeriesSet())
	}}
}

func newFanout() storage.Querier {
	return Fanout(func(first, _ storage.Series) storage.Series { return first }, source("local"), source("remote"))
}

func selectMetric(ctx context.Context, q storage.Querier, metric string) storage.SeriesSet {
	return q.Select(ctx, true, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", metric))
}

// describeSet returns the sources of the series, followed by the warnings and the error.
func describeSet(set storage.SeriesSet) string {
	var parts []string
	for set.Next() {
		parts = append(parts, set.At().Labels().Get("source"))
	}
	for text := range set.Warnings() {
		parts = append(parts, "warning: "+text)
	}
	if err := set.Err(); err != nil {
		parts = append(parts, "error: "+err.Error())
	}
	return strings.Join(parts, ", ")
}

func TestFanoutSelectsAfterNext(t *testing.T) {
	q := newFanout()
	for _, step := range []struct{ metric, want string }{
		{"a", "local, remote"},
		{"target_info", "local, remote"},
		{"fails in local", "error: fails in local"},
		{"fails in remote", "local, warning: fails in remote"},
		{"a", "local, warning: fails in remote"},
	} {
		require.Equal(t, step.want, describeSet(selectMetric(t.Context(), q, step.metric)), step.metric)
	}
}

func TestFanoutFailsAllSelectorsOfASourceTogether(t *testing.T) {
	q := newFanout()
	first := selectMetric(t.Context(), q, "a")
	second := selectMetric(t.Context(), q, "fails in remote")
	require.Len(t, first.Warnings(), 1, "/series takes the warnings first")
	require.Equal(t, "local, warning: fails in remote", describeSet(first))
	require.Equal(t, "local, warning: fails in remote", describeSet(second))
}

func TestFanoutFailsAnAbortedRead(t *testing.T) {
	ctx, abort := context.WithCancelCause(t.Context())
	abort(errors.New("aborted"))
	require.Equal(t, "error: aborted", describeSet(selectMetric(ctx, newFanout(), "fails in remote")))
}

func TestFanoutPassesPanicsToItsCaller(t *testing.T) {
	for _, metric := range []string{"panics in local", "panics in remote"} {
		require.PanicsWithError(t, "unexpected error: "+metric, func() { selectMetric(t.Context(), newFanout(), metric) })
	}
}
