// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hamodel

import (
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// TestHARulesAreFrozen replays scenarios at the released log format levels, and compares the results
// with testdata/frozen.txt. A node that computed other samples or another state from the same log
// would diverge from the nodes of earlier releases, so the file has no -update flag.
func TestHARulesAreFrozen(t *testing.T) {
	text, err := os.ReadFile("testdata/frozen.txt")
	require.NoError(t, err)
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		if len(fields) == 0 || fields[0] == "#" {
			continue
		}
		name, want := fields[:3], fields[3:]
		t.Run(strings.Join(name, "_"), func(t *testing.T) {
			t.Parallel()
			got := replayPinned(t, name[0], name[1], name[2])
			require.NotEmpty(t, want, "complete the new line with: %s", strings.Join(got, " "))
			require.Equal(t, want[0], got[0], "the model sends other requests; keep the old ones for the pinned scenarios")
			require.Equal(t, want, got, "the same requests have another effect")
		})
	}
}

// replayPinned returns the hashes for a line of testdata/frozen.txt, which explains them.
func replayPinned(t *testing.T, kind, seedText, levelsText string) []string {
	seed, err := strconv.ParseUint(seedText, 10, 64)
	require.NoError(t, err)
	s := drawScenario(seed)
	if kind == "lone" {
		s, _ = drawLoneSender(seed)
	}
	requests, levels := s.allRequests(), strings.Split(levelsText, ",")
	r := &replay{node: openNode(t), ids: map[string]chunks.HeadSeriesRef{}}
	r.reader = r.NewLogReader()
	nextQuery, nextDigest := int64(0), int64(0)
	for i, q := range requests {
		// Each level applies to an equal part of the scenario.
		r.setLevel(levels[min(q.at*int64(len(levels))/s.end, int64(len(levels)-1))], s)
		for ; nextQuery < q.at; nextQuery += s.unit * 7 / 5 {
			r.hashQuery(nextQuery, 0)
			r.hashQuery(nextQuery, 2*s.interval)
		}
		if q.at >= nextDigest {
			r.state.add(r.digest().StateHash)
			nextDigest += s.end / 6
		}
		if kind == "disturbed" {
			r.disturb(i, &q, s)
		}
		r.send(q)
	}
	last := r.digest(entry.TimeRange{Mint: math.MinInt64, Maxt: math.MaxInt64})
	r.state.add(last.StateHash)
	return []string{
		fmt.Sprintf("input=%08x", r.input), "samples=" + last.Ranges[0].Hash[:8], fmt.Sprintf("state=%08x", r.state),
		fmt.Sprintf("effects=%08x", r.effects), fmt.Sprintf("queries=%08x", r.queries),
	}
}

// checksum is a hash of a multiset.
type checksum uint32

func (c *checksum) add(values ...any) { *c += checksum(xxhash.Sum64(fmt.Appendln(nil, values...))) }

func (c *checksum) addSample(position int64, series string, x storage.Sample) {
	v := math.Float64bits(x.V)
	if x.IsStale() {
		v = 1 // The type of a stale marker depends on the chunk that it is in.
	} else if x.H != nil {
		v = x.H.Count
	}
	c.add(position, series, x.T, v)
}

// replay applies requests to a state machine and hashes what it observes. It encodes the entries
// itself, because fsm.Batch is not frozen and may build another log from the same requests.
type replay struct {
	*node
	level string
	ids   map[string]chunks.HeadSeriesRef // The series IDs that the state machine has assigned.

	input, state, effects, queries checksum
}

func (r *replay) setLevel(text string, s *scenario) {
	if text == r.level {
		return
	}
	level, err := strconv.ParseUint(text, 10, 32)
	require.NoError(r.t, err)
	r.level = text
	r.apply(entry.EncodeSettings(entry.Settings{MinVersion: uint32(level), OutOfOrderWindow: s.window, ReplicaLabels: "replica"}))
	r.input.add(level, s.window)
}

// disturb adds the events that scenarios lack to the request with the number i: a sender with more
// names than a family can remember, clock corrections, deletes and forgotten series.
func (r *replay) disturb(i int, q *request, s *scenario) {
	if q.replica == 0 {
		q.name += fmt.Sprint(q.at / (2 * s.interval))
	}
	const period = 150
	recently := base + q.at - 3*s.interval
	switch i % (3 * period) {
	case period - 1:
		r.apply(entry.EncodeClockBack(recently))
	case 2*period - 1:
		target := labels.MustNewMatcher(labels.MatchEqual, "instance", "node1")
		r.apply(entry.EncodeDelete(entry.Delete{
			ID: fmt.Sprint(i), Selectors: [][]*labels.Matcher{{target}}, Mint: recently, Maxt: math.MaxInt64,
		}))
		clear(r.ids) // The entry may have dropped series.
	case 3*period - 1:
		r.apply(entry.EncodeForget(entry.Forget{Before: recently}))
		clear(r.ids)
	}
}

func (r *replay) send(q request) {
	applied, _ := r.Applied()
	position := int64(applied)
	r.input.add(position, q.at, q.name)
	e := entry.Append{Replica: q.name}
	for _, p := range q.points {
		p.T += base
		r.input.addSample(position, p.text, p.Sample)
		if id, known := r.ids[p.text]; known {
			e.Known.Add(id, p.Sample)
			continue
		}
		i := slices.IndexFunc(e.Series, func(s record.RefSeries) bool { return labels.Equal(s.Labels, p.labels) })
		if i < 0 {
			i = len(e.Series)
			e.Series = append(e.Series, record.RefSeries{Ref: chunks.HeadSeriesRef(i), Labels: p.labels})
		}
		e.Fresh.Add(chunks.HeadSeriesRef(i), p.Sample)
	}
	for _, samples := range []*entry.Samples{&e.Known, &e.Fresh} {
		samples.Normalise(func(chunks.HeadSeriesRef, storage.Sample, bool) {})
	}
	encoded := e.Encode()
	result := r.apply(encoded)
	require.False(r.t, result.Unknown)
	for _, x := range result.Refused {
		r.effects.add(position, x.Pos, int(x.Reason))
	}
	added, err := r.reader.Read(result.Index, encoded)
	require.NoError(r.t, err)
	for _, s := range added.Series {
		const firstRefWithoutID = 1 << 62
		if s.Ref < firstRefWithoutID {
			r.ids[s.Labels.String()] = s.Ref
		}
	}
	for ref, x := range added.All() {
		r.effects.addSample(position, strconv.FormatUint(uint64(ref), 10), x)
	}
}

func (r *replay) digest(ranges ...entry.TimeRange) fsm.DigestResult {
	applied, _ := r.Applied()
	id := fmt.Sprint(applied)
	r.apply(entry.EncodeDigest(entry.Digest{ID: id, Hurry: true, Ranges: ranges}))
	d, err := r.WaitDigest(r.t.Context(), id)
	require.NoError(r.t, err)
	require.Empty(r.t, d.Err)
	return d
}

// hashQuery hashes the newest sample that a selector finds in each series at the time now, and the
// number of samples. width is the range of the selector, or 0 for an instant selector.
func (r *replay) hashQuery(now, width int64) {
	if r.DeduplicatedSeriesCount() == 0 {
		return // Queries see only stored samples.
	}
	hints := &promstorage.SelectHints{Start: base + now - lookback + 1, End: base + now, Range: width}
	if width > 0 {
		hints.Start = hints.End - width + 1
	}
	all := labels.MustNewMatcher(labels.MatchNotEqual, "__name__", "")
	if !r.ShowsHeldSamples(r.t.Context(), hints, []*labels.Matcher{all}) {
		return
	}
	q, err := r.Querier(hints.Start, hints.End)
	require.NoError(r.t, err)
	defer q.Close()
	set := q.Select(r.t.Context(), true, hints, all)
	for set.Next() {
		var newest storage.Sample
		n, it := 0, set.At().Iterator(nil)
		for vt := it.Seek(hints.Start); vt != chunkenc.ValNone && it.AtT() <= hints.End; vt = it.Next() {
			newest, n = storage.SampleAt(it, vt), n+1
		}
		require.NoError(r.t, it.Err())
		if n > 0 {
			r.queries.addSample(now, fmt.Sprint(set.At().Labels(), width, n), newest)
		}
	}
	require.NoError(r.t, set.Err())
}
