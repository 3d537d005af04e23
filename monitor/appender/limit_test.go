// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package appender

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// At the series limit, a plain write keeps its existing series and logs the dropped ones once. A
// rule gets an error, which marks it unhealthy.
func TestAppenderSeriesLimit(t *testing.T) {
	log := testnode.NewSolo(t)
	registry := prometheus.NewRegistry()
	var lines bytes.Buffer
	a := New(Options{Clock: testnode.Lone("n1"), FSM: log.FSM, Proposer: log, Registerer: registry, Logger: slog.New(slog.NewTextHandler(&lines, nil))})
	now := int64(1_700_000_000_000)
	write := func(ctx context.Context, o promstorage.AppendV2Options, ids ...string) (refs []promstorage.SeriesRef, errs []error) {
		now += 15_000
		app := a.AppenderV2(ctx)
		for _, id := range ids {
			ref, err := app.Append(0, labels.FromStrings("__name__", "m", "id", id), 0, now, 1, nil, nil, o)
			refs, errs = append(refs, ref), append(errs, err)
		}
		require.NoError(t, app.Commit())
		return refs, errs
	}
	scraped := promstorage.AppendV2Options{}
	write(t.Context(), scraped, "1", "2")
	log.FSM.LimitSeries(fsm.SeriesLimit{Series: 2, Node: "n1"})

	refs, errs := write(t.Context(), scraped, "1", "2", "3", "4")
	require.Equal(t, make([]error, 4), errs, "only a scrape or a rule gets an error")
	require.NotZero(t, refs[1])
	require.Zero(t, refs[2])
	require.EqualValues(t, 2, log.FSM.SeriesCount())
	require.Equal(t, 1, strings.Count(lines.String(), "\n"), lines.String())
	require.Contains(t, lines.String(), "metric m is growing because of label id")
	require.Equal(t, map[string]float64{"too_many_series": 2}, RejectedSamples(t, registry))

	rule := WithParams(t.Context(), Params{Claim: entry.WriteOptions{Owner: "group"}})
	_, errs = write(rule, promstorage.AppendV2Options{RejectOutOfOrder: true}, "1", "3", "4")
	require.NoError(t, errs[0])
	require.ErrorIs(t, errs[1], fsm.ErrTooManySeries)
	require.NoError(t, errs[2])
}
