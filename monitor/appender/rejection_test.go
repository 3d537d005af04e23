// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package appender

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// Append returns the errors that Prometheus uses to decide between skipping one sample and failing
// the whole scrape.
func TestAppendErrors(t *testing.T) {
	log := testnode.NewSolo(t)
	a := New(Options{Clock: testnode.Lone("n1"), FSM: log.FSM, Proposer: log, Registerer: prometheus.NewRegistry()})
	now := int64(1_700_000_000_000)
	appendTo := func(name string, ts int64, v float64) error {
		app := a.AppenderV2(t.Context())
		// Rules set RejectOutOfOrder.
		_, appendErr := app.Append(0, labels.FromStrings("__name__", name), 0, ts, v, nil, nil, promstorage.AppendV2Options{RejectOutOfOrder: true})
		require.NoError(t, app.Commit())
		return appendErr
	}
	require.NoError(t, appendTo("m", now, 1))
	require.NoError(t, appendTo("m", now, 1), "two rules may produce the same sample")
	require.ErrorIs(t, appendTo("m", now, 2), promstorage.ErrDuplicateSampleForTimestamp)
	require.ErrorIs(t, appendTo("m", now-1, 1), promstorage.ErrOutOfOrderSample)

	tooOld := appendTo("ancient", now-2*time.Hour.Milliseconds(), 1)
	require.ErrorIs(t, tooOld, promstorage.ErrOutOfBounds, "the scrape loop continues only after this error")
	require.ErrorIs(t, tooOld, promstorage.ErrTooOldSample)
}

// Oversized labels cause an error that names the metric. An oversized exemplar is dropped.
func TestAppenderLargeLabels(t *testing.T) {
	log := testnode.NewSolo(t)
	a := New(Options{Clock: testnode.Lone("n1"), FSM: log.FSM, Proposer: log, Registerer: prometheus.NewRegistry()})
	_, err := log.Propose(t.Context(), entry.EncodeSettings(entry.Settings{MaxExemplars: 10}))
	require.NoError(t, err)
	const now = 1_700_000_000_000
	large := strings.Repeat("x", storage.MaxLabelBytes)
	app := a.AppenderV2(t.Context())
	_, err = app.Append(0, labels.FromStrings("__name__", "job_info", "args", large), 0, now, 1, nil, nil, promstorage.AppendV2Options{})
	require.EqualError(t, err, "labels are too large (metric: job_info, largest label: args, its length: 1048576, all labels: 1048603 bytes, limit: 1048576)")
	_, err = app.Append(0, labels.FromStrings("__name__", "m"), 0, now, 1, nil, nil, promstorage.AppendV2Options{Exemplars: []exemplar.Exemplar{
		{Labels: labels.FromStrings("trace", large), Value: 1, Ts: now, HasTs: true},
		{Labels: labels.FromStrings("trace", "a"), Value: 2, Ts: now + 1, HasTs: true},
	}})
	require.NoError(t, err)
	require.NoError(t, app.Commit())
	q, err := log.FSM.ExemplarQuerier(t.Context())
	require.NoError(t, err)
	found, err := q.Select(now, now+1, []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "__name__", "m")})
	require.NoError(t, err)
	require.Len(t, found, 1)
	require.Len(t, found[0].Exemplars, 1)
}

// A sample that is rejected only when the entry is applied does not fail the scrape. It is counted
// and logged like a sample that Append rejected.
func TestRejectionsAtApplyTime(t *testing.T) {
	log := testnode.NewSolo(t)
	now := int64(1_700_000_000_000)
	_, err := testnode.Write(t.Context(), log.FSM, log, func(b *fsm.Batch) {
		for _, name := range []string{"a", "b"} {
			b.Series(labels.FromStrings("__name__", name))
			b.Add(storage.Sample{T: now, V: 1})
		}
	})
	require.NoError(t, err)

	var lines bytes.Buffer
	registry := prometheus.NewRegistry()
	lagging := New(Options{
		Clock: testnode.Lone("n1"), FSM: testnode.NewSolo(t).FSM, Proposer: log, Registerer: registry, Logger: slog.New(slog.NewTextHandler(&lines, nil)), ZeroSamples: true,
	})
	app := lagging.AppenderV2(t.Context())
	for name, ts := range map[string]int64{"a": now, "b": now - 1, "c": now} {
		_, err := app.Append(0, labels.FromStrings("__name__", name), now-2, ts, 2, nil, nil, promstorage.AppendV2Options{})
		require.NoError(t, err)
	}
	require.NoError(t, app.Commit())
	q, err := log.FSM.Querier(now-2, now-2)
	require.NoError(t, err)
	defer q.Close()
	set := q.Select(t.Context(), false, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "c"))
	require.True(t, set.Next(), "missing zero sample at the start timestamp")
	require.Contains(t, lines.String(), `msg="Error on ingesting out-of-order samples" num_dropped=1 example="{__name__=\"b\"}"`)
	require.Contains(t, lines.String(), `msg="Error on ingesting samples with different value but same timestamp" num_dropped=1 example="{__name__=\"a\"}"`)
	require.Equal(t, map[string]float64{"duplicate": 1, "out_of_order": 1}, RejectedSamples(t, registry))
}

// Two jobs scrape a target at the same time, and so write different durations into one series.
func TestCollidingReportsAreNotLogged(t *testing.T) {
	log := testnode.NewSolo(t)
	var lines bytes.Buffer
	a := New(Options{Clock: testnode.Lone("n1"), FSM: log.FSM, Proposer: log, Logger: slog.New(slog.NewTextHandler(&lines, nil))})
	jobs := []promstorage.AppenderV2{a.AppenderV2(t.Context()), a.AppenderV2(t.Context())}
	for i, app := range jobs {
		const name = "scrape_duration_seconds"
		_, err := app.Append(0, labels.FromStrings("__name__", name), 0, 1000, float64(i), nil, nil, promstorage.AOptions{MetricFamilyName: name + "\xff"})
		require.NoError(t, err)
	}
	for _, app := range jobs {
		require.NoError(t, app.Commit())
	}
	require.Empty(t, lines.String())
}

// lastEntry remembers the latest proposal.
type lastEntry struct {
	*testnode.Solo
	data []byte
}

func (l *lastEntry) ProposeWith(ctx context.Context, data []byte, mode entry.Mode) (fsm.Result, error) {
	l.data = bytes.Clone(data)
	return l.Solo.ProposeWith(ctx, data, mode)
}

func TestInvalidExemplarsAreNotForwarded(t *testing.T) {
	log := &lastEntry{Solo: testnode.NewSolo(t)}
	_, err := log.Propose(t.Context(), entry.EncodeSettings(entry.Settings{MaxExemplars: 10}))
	require.NoError(t, err)
	app := New(Options{Clock: testnode.Lone("n1"), FSM: log.FSM, Proposer: log}).AppenderV2(t.Context())
	_, err = app.Append(0, labels.FromStrings("__name__", "m"), 0, 1000, 1, nil, nil, promstorage.AOptions{Exemplars: []exemplar.Exemplar{
		{Labels: labels.FromStrings("id", strings.Repeat("ä", 126), "empty", ""), Ts: 1},
		{Labels: labels.FromStrings("id", strings.Repeat("a", 127)), Ts: 2},
		{Labels: labels.FromStrings("id", "a", "id", "b"), Ts: 3},
	}})
	require.NoError(t, err)
	require.NoError(t, app.Commit())
	index, _ := log.FSM.Applied()
	sent, err := log.FSM.NewLogReader().Read(index, log.data)
	require.NoError(t, err)
	require.Len(t, sent.Exemplars, 1)
	require.EqualValues(t, 1, sent.Exemplars[0].T)
}

// RejectedSamples returns the number of rejected samples by reason.
func RejectedSamples(t *testing.T, from prometheus.Gatherer) map[string]float64 {
	t.Helper()
	families, err := from.Gather()
	require.NoError(t, err)
	out := map[string]float64{}
	for _, f := range families {
		for _, m := range f.Metric {
			if n := m.GetCounter().GetValue(); f.GetName() == "deucalion_appender_refused_samples_total" && n > 0 {
				out[m.Label[0].GetValue()] = n
			}
		}
	}
	return out
}
