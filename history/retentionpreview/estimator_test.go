// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retentionpreview

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/expiry"
	"github.com/deucaliondb/deucalion/storage/querier"
)

const previewHour = int64(3_600_000)

// source returns a block with ten hours of samples, one per minute, for each of two jobs.
func source(t *testing.T) *querier.Source {
	var all []promstorage.Series
	for _, job := range []string{"billing", "web"} {
		var samples []chunks.Sample
		for at := 0; at < int(10*previewHour); at += 60_000 {
			samples = append(samples, chunks.GenerateSamples(at, 1)...)
		}
		all = append(all, promstorage.NewListSeries(labels.FromStrings("__name__", "m", "job", job), samples))
	}
	return sourceOf(t, all)
}

func sourceOf(t *testing.T, all []promstorage.Series) *querier.Source {
	dir, err := tsdb.CreateBlock(all, t.TempDir(), 24*previewHour, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	b, err := tsdb.OpenBlock(nil, dir, nil, nil)
	require.NoError(t, err)
	s := &querier.Source{MinTime: b.MinTime(), MaxTime: b.MaxTime() - 1, Mapped: true}
	s.Index, err = b.Index()
	require.NoError(t, err)
	s.Chunks, err = b.Chunks()
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, errors.Join(s.Index.Close(), s.Chunks.Close(), b.Close())) })
	return s
}

func policy(t *testing.T, selector, retention string) expiry.Policy {
	p, err := expiry.Parse(fmt.Appendf(nil, "rules: [{match: '%s', retention: %s}]", selector, retention))
	require.NoError(t, err)
	return p
}

func TestTyposInSelectors(t *testing.T) {
	s := source(t)
	for _, x := range []struct {
		selector string
		matched  int64
		warning  string
	}{
		{`{job="billing"}`, 1, "^$"},
		{`{job="biling"}`, 0, `matches no series; no series has job="biling"`},
		{`{job=~"bil"}`, 0, "matches no series"},
		{`{job=~"biling|web"}`, 1, `no series has job="biling"$`},
		{`{job!="biling"}`, 2, `no series has job="biling"`},
		{`{environment!="prod"}`, 2, `no series has the label "environment", so .* matches every series`},
	} {
		e := newEstimator(policy(t, x.selector, "7y").WithDefault(time.Hour))
		require.NoError(t, errors.Join(e.Match(t.Context(), s), e.Match(t.Context(), s)))
		require.Equal(t, x.matched, *e.Result().Rules[0].Matched, x.selector)
		require.Regexp(t, x.warning, strings.Join(e.Result().Warnings, "\n"))
	}
}

func TestHiddenSamples(t *testing.T) {
	s, old := source(t), expiry.State{Policy: policy(t, `{job="billing"}`, "8h").WithDefault(5 * time.Hour)}
	for want, p := range map[int64]expiry.Policy{
		6 * 60: policy(t, `{job="billing"}`, "2h"),
		3 * 60: nil,
		0:      policy(t, `{job="billing"}`, "9h").WithDefault(5 * time.Hour),
	} {
		previous := []expiry.Previous{{Policy: old.Policy, Longest: 8 * time.Hour, Until: 34 * previewHour}}
		c := newHiddenCounter(expiry.NewState(p, expiry.Times{Local: p.Extend(5 * time.Hour)}, previous, 10*previewHour), 10*previewHour)
		require.NoError(t, c.Add(t.Context(), s, hiddenPart{To: 10 * previewHour}))
		require.NoError(t, c.Add(t.Context(), s, hiddenPart{To: 10 * previewHour, Where: bucketBlocks, Copy: true}))
		samples, removedFrom := c.Result().Total()
		require.Equal(t, []int64{want, 34 * previewHour}, []int64{samples, removedFrom})
	}
}

// After two changes, the oldest samples are removed when the first window ends.
func TestSamplesHiddenByRetentionTime(t *testing.T) {
	s := expiry.State{Times: expiry.Times{Local: 8 * time.Hour}}
	for i, age := range []time.Duration{5 * time.Hour, 2 * time.Hour} {
		times := expiry.Times{Local: age}
		s = expiry.NewState(nil, times, s.ReplacedBy(nil, times, int64(80+i)*previewHour), 10*previewHour)
	}
	c := newHiddenCounter(s, 10*previewHour)
	require.NoError(t, c.Add(t.Context(), source(t), hiddenPart{To: 10 * previewHour}))
	require.Contains(t, c.Result().Warning(), "720 samples from 1970-01-01T02:00:00Z to 1970-01-01T07:59:")
	require.Contains(t, c.Result().Warning(), "before 1970-01-04T08:00:00Z")
	require.Contains(t, c.Result().Changes, "shortened storage.tsdb.retention.time from 8h to 2h")
}

func TestRemovedBucketIsReported(t *testing.T) {
	old, times := expiry.State{Times: expiry.Times{Local: time.Hour, Bucket: expiry.Forever}}, expiry.Times{Local: time.Hour}
	h := newHiddenCounter(expiry.NewState(nil, times, old.ReplacedBy(nil, times, previewHour), 0), 0).Result()
	require.Equal(t, []string{"removed objstore.config-file"}, h.Changes)
	require.Contains(t, h.Warning(), "may hide samples")
}

type countingIndex struct {
	tsdb.IndexReader
	entries int
}

func (x *countingIndex) Series(ref promstorage.SeriesRef, b *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	x.entries++
	return x.IndexReader.Series(ref, b, metas)
}

func TestBucketIsSampled(t *testing.T) {
	const web = 10 * seriesPerClass
	all := []promstorage.Series{promstorage.NewListSeries(labels.FromStrings("__name__", "m", "job", "billing"), chunks.GenerateSamples(0, 10))}
	for i := range web {
		all = append(all, promstorage.NewListSeries(labels.FromStrings("__name__", "m", "job", "web", "n", fmt.Sprint(i)), chunks.GenerateSamples(0, 10)))
	}
	s := sourceOf(t, all)
	index := &countingIndex{IndexReader: s.Index}
	s.Index = index
	part := hiddenPart{To: previewHour, Where: bucketBlocks}
	counter := func(old expiry.Policy, now int64) *hiddenCounter {
		previous := []expiry.Previous{{Policy: old, Longest: 24 * time.Hour, Until: 82 * previewHour}}
		return newHiddenCounter(expiry.NewState(expiry.Policy{{Retention: 2 * time.Hour}}, expiry.Times{Local: 2 * time.Hour}, previous, now), now)
	}
	for want, old := range map[int64]expiry.Policy{
		web + 1: {{Retention: 24 * time.Hour}},
		1:       policy(t, `{job="billing"}`, "24h").WithDefault(2 * time.Hour),
	} {
		c := counter(old, 10*previewHour)
		index.entries = 0
		require.NoError(t, c.Add(t.Context(), s, part))
		require.Less(t, index.entries, 3*seriesPerClass)
		got := c.Result().Rules[0]
		require.Equal(t, want, got.Series)
		require.InEpsilon(t, 10*want, got.Samples, 0.02)

		require.Equal(t, c.Key(part), counter(old, 11*previewHour).Key(part), "no cutoff has reached the block")
		require.NotEqual(t, c.Key(part), counter(old, 24*previewHour+1).Key(part))
	}
}
