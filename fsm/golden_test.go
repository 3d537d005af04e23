// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"encoding/hex"
	"flag"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

var update = flag.Bool("update", false, "rewrite the golden files; use only for a new format, because old formats must stay readable")

const goldenDir = "testdata/golden"

// golden compares b with a golden file, which holds 32 bytes per line in hex, and returns the
// file's bytes.
func golden(t testing.TB, name string, b []byte) []byte {
	t.Helper()
	file := filepath.Join(goldenDir, name+".hex")
	if *update {
		var sb strings.Builder
		for rest := b; len(rest) > 0; {
			n := min(32, len(rest))
			sb.WriteString(hex.EncodeToString(rest[:n]) + "\n")
			rest = rest[n:]
		}
		require.NoError(t, os.WriteFile(file, []byte(sb.String()), 0o666))
	}
	want := readGolden(t, name)
	require.Equal(t, hex.EncodeToString(want), hex.EncodeToString(b), "%s: the format on disk and on the wire changed", name)
	return want
}

func readGolden(t testing.TB, name string) []byte {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(goldenDir, name+".hex"))
	require.NoError(t, err)
	b, err := hex.DecodeString(strings.ReplaceAll(string(text), "\n", ""))
	require.NoError(t, err)
	return b
}

// goldenSamples returns samples of every type, with consecutive refs starting at first.
func goldenSamples(first uint64) entry.Samples {
	h := &histogram.Histogram{
		Schema: 1, ZeroThreshold: 0.001, ZeroCount: 2, Count: 9, Sum: 18.5,
		PositiveSpans: []histogram.Span{{Offset: 0, Length: 2}, {Offset: 1, Length: 1}}, PositiveBuckets: []int64{1, 1, -1},
		NegativeSpans: []histogram.Span{{Offset: -3, Length: 1}}, NegativeBuckets: []int64{3},
	}
	fh := &histogram.FloatHistogram{
		CounterResetHint: histogram.GaugeType,
		Schema:           -2, ZeroThreshold: 0.5, ZeroCount: 0.25, Count: 4.75, Sum: -3,
		PositiveSpans: []histogram.Span{{Offset: 4, Length: 2}}, PositiveBuckets: []float64{1.5, 3},
	}
	ch := &histogram.Histogram{
		Schema: histogram.CustomBucketsSchema, Count: 4, Sum: 7,
		PositiveSpans: []histogram.Span{{Offset: 0, Length: 3}}, PositiveBuckets: []int64{1, 1, -1}, CustomValues: []float64{0.1, 1, 10},
	}
	cfh := &histogram.FloatHistogram{
		Schema: histogram.CustomBucketsSchema, Count: 2.5, Sum: 1,
		PositiveSpans: []histogram.Span{{Offset: 1, Length: 2}}, PositiveBuckets: []float64{2, 0.5}, CustomValues: []float64{-1, 1, 5},
	}
	return entry.Samples{
		Floats: []record.RefSample{
			{Ref: refOf(first), T: base, V: 1.5},
			{Ref: refOf(first), T: base + 15_000, V: math.Float64frombits(value.StaleNaN)},
			{Ref: refOf(first + 1), T: base + 1, V: math.Inf(-1)},
		},
		Histograms: [2][]record.RefHistogramSample{
			{{Ref: refOf(first + 2), T: base + 2, H: h}},
			{{Ref: refOf(first + 4), T: base + 4, H: ch}},
		},
		FloatHistograms: [2][]record.RefFloatHistogramSample{
			{{Ref: refOf(first + 3), T: base + 3, FH: fh}},
			{{Ref: refOf(first + 5), T: base + 5, FH: cfh}},
		},
		Exemplars: []record.RefExemplar{{Ref: refOf(first), T: base, V: 1.25, Labels: labels.FromStrings("trace_id", "abc")}},
	}
}

// goldenAppend returns an entry with every type of sample, by ID and by labels. It uses the IDs 1
// to 6, which exist once goldenFresh has been applied.
func goldenAppend() *entry.Append {
	e := &entry.Append{Known: goldenSamples(1), Fresh: goldenSamples(0)}
	for i := range 6 {
		e.Series = append(e.Series, refSeries(i,
			labels.FromStrings(model.MetricNameLabel, "new", "n", string(rune('a'+i)), "ünicode", "π")))
	}
	e.Metadata = []entry.Metadata{
		{
			Family:   "new",
			Metadata: metadata.Metadata{Type: "counter", Unit: "seconds", Help: "Help, with ü."},
		},
		{Family: "other", Metadata: metadata.Metadata{}},
	}
	return e
}

// goldenStarts returns an entry with start timestamps that are shared by several samples, are
// absent, or differ between samples.
func goldenStarts() *entry.Append {
	e := goldenAppend()
	for i := range e.Known.Floats {
		e.Known.Floats[i].ST = base - 5000
	}
	e.Known.Histograms[1][0].ST = base - 5001
	e.Known.FloatHistograms[1][0].ST = math.MaxInt64
	e.Fresh.FloatHistograms[0][0].ST = -1
	return e
}

func goldenFresh() *entry.Append {
	e := goldenAppend()
	e.Known = entry.Samples{}
	for i := range e.Series {
		e.Series[i].Labels = labels.FromStrings(model.MetricNameLabel, "old", "n", string(rune('a'+i)))
	}
	return e
}

// goldenWriteOptions returns an entry that has write options and nothing else.
func goldenWriteOptions() *entry.Append {
	return &entry.Append{Claim: entry.WriteOptions{Term: 1, Owner: "ownër", Values: map[string][]byte{"a": {0, 255}, "b": nil, "c": {}}}}
}

func goldenDelete() entry.Delete {
	return entry.Delete{ID: "delete-1", Mint: -5, Maxt: base + 100, Selectors: [][]*labels.Matcher{
		{labels.MustNewMatcher(labels.MatchEqual, "a", "b"), labels.MustNewMatcher(labels.MatchNotEqual, "c", "")},
		{labels.MustNewMatcher(labels.MatchRegexp, "d", "e.*|f"), labels.MustNewMatcher(labels.MatchNotRegexp, "g", "[h-j]+")},
	}}
}

func goldenDigest() entry.Digest {
	return entry.Digest{
		ID: "digest-1", Hurry: true,
		Ranges: []entry.TimeRange{{Mint: base, Maxt: base + 7_199_999}, {Mint: math.MinInt64, Maxt: math.MaxInt64}},
	}
}

func goldenShipped() entry.Shipped {
	return entry.Shipped{Positions: map[string]uint64{"a": 1 << 40, "b": 0}, Forget: []string{"c", "ü"}}
}

func goldenImport() entry.Import {
	return entry.Import{ID: "00000000000000aa", Blocks: []blocks.Files{
		{ULID: ulid.MustParse("01HZZZZZZZZZZZZZZZZZZZZZZZ"), MinTime: -base, MaxTime: base, Files: []blocks.File{
			{Path: "chunks/000001", Size: 1 << 33, CRC32C: 0xdeadbeef},
			{Path: "index", Size: 77, CRC32C: 1},
			{Path: "meta.json", Size: 300},
			{Path: "tombstones", Size: 9, CRC32C: 2},
		}},
		{ULID: ulid.MustParse("01J00000000000000000000000"), MinTime: 5, MaxTime: 6, Files: []blocks.File{{Path: "index"}}},
	}}
}

func goldenSettings() entry.Settings {
	return entry.Settings{OutOfOrderWindow: 90 * time.Minute, MaxExemplars: 1000, ClusterID: "c-1", MinVersion: 1}
}

func TestGoldenAppend(t *testing.T) {
	scrape := &entry.Append{Claim: entry.WriteOptions{Slot: entry.ScrapeSlot{Target: 1 << 63, By: 2, At: base, Every: 15_000}}}
	job := &entry.Append{Claim: scrape.Claim}
	job.Claim.Slot.Job, job.Claim.Slot.TrackTimestamps = "node-ä", true
	replica := goldenAppend()
	replica.Replica = "prometheus-ä"
	definition := &entry.Append{Series: goldenAppend().Series, Claim: job.Claim, Defines: true, DefinedAt: base}
	for name, want := range map[string]*entry.Append{
		"append-starts": goldenStarts(), "append-replica": replica,
		"append": goldenAppend(), "append-fresh": goldenFresh(), "append-empty": {}, "append-claim": goldenWriteOptions(),
		"append-scrape": scrape, "append-scrape-job": job, "append-definition": definition,
	} {
		k, p, err := entry.Open(golden(t, name, want.Encode()))
		require.NoError(t, err)
		require.Equal(t, entry.KindAppend, k)
		var got entry.Append
		require.NoError(t, got.Decode(p))
		require.Equal(t, entryText(want), entryText(&got), name)
		require.Equal(t, want.Replica, got.Replica)
		require.Equal(t, want.Defines, got.Defines)
		require.Equal(t, want.DefinedAt, got.DefinedAt)
		require.NoError(t, got.Decode(p), "decoding must be able to reuse the buffer")
		require.Equal(t, entryText(want), entryText(&got), name)
	}
}

// goldenKind compares an encoded entry with its golden file, and returns the decoded file.
func goldenKind[T any](t *testing.T, name string, want entry.Kind, encoded []byte) T {
	t.Helper()
	k, p, err := entry.Open(golden(t, name, encoded))
	require.NoError(t, err)
	require.Equal(t, want, k, name)
	x, err := decode[T](k, p)
	require.NoError(t, err)
	return x
}

func TestGoldenOtherKinds(t *testing.T) {
	d, want := goldenKind[entry.Delete](t, "delete", entry.KindDelete, entry.EncodeDelete(goldenDelete())), goldenDelete()
	require.Equal(t, selectorText(want), selectorText(d))
	d.Selectors, want.Selectors = nil, nil
	require.Equal(t, want, d)
	require.EqualValues(t, "clean-1", goldenKind[entry.Clean](t, "clean", entry.KindClean, entry.EncodeClean("clean-1")))
	for name, at := range map[string]int64{"cutoff": base, "cutoff-none": math.MinInt64} {
		require.EqualValues(t, at, goldenKind[entry.Cutoff](t, name, entry.KindCutoff, entry.EncodeCutoff(at)))
	}
	require.EqualValues(t, base, goldenKind[entry.ClockBack](t, "clock-back", entry.KindClockBack, entry.EncodeClockBack(base)))
	require.EqualValues(t, base, goldenKind[entry.LowerCutoff](t, "lower-cutoff", entry.KindLowerCutoff, entry.EncodeLowerCutoff(base)))
	forget := entry.Forget{Before: base, Job: "shop", Metric: "requests_total"}
	require.Equal(t, forget, goldenKind[entry.Forget](t, "forget", entry.KindForget, entry.EncodeForget(forget)))
	policy, err := expiry.Parse([]byte(`rules: [{match: 'up{job!~"a|b"}', retention: 2d}, {match: slo, retention: forever}]`))
	require.NoError(t, err)
	policy = policy.WithDefault(time.Hour).At(base)
	decoded := goldenKind[entry.Expiry](t, "expiry", entry.KindExpiry, entry.EncodeExpiry(entry.Expiry{Policy: policy})).Policy
	require.Equal(t, policy.Hash(), decoded.Hash())
	require.Equal(t, []int64{base - 48*60*minute, math.MinInt64, base - 60*minute}, []int64{decoded[0].Cutoff, decoded[1].Cutoff, decoded[2].Cutoff})
	times := expiry.Times{Local: policy[:1].Extend(time.Hour)}
	previous := expiry.State{Policy: policy}.ReplacedBy(nil, expiry.Times{}, base+1)
	grace := entry.GracePeriod{Continues: true, State: expiry.NewState(policy[:1], times, previous, base)}
	encoded := entry.EncodeGracePeriod(grace)
	require.Equal(t, encoded, entry.EncodeGracePeriod(goldenKind[entry.GracePeriod](t, "grace-period", entry.KindGracePeriod, encoded)))
	old := expiry.State{Times: expiry.Times{Local: expiry.Forever, Bucket: 5 * time.Hour, UndoWindow: 4 * time.Hour}}
	times = expiry.Times{Local: time.Hour, Bucket: 2 * time.Hour, UndoWindow: 3 * time.Hour}
	shortened := entry.Retention{Continues: true, State: expiry.NewState(nil, times, old.ReplacedBy(nil, times, base+1), base)}
	require.Equal(t, shortened, goldenKind[entry.Retention](t, "retention", entry.KindRetention, entry.EncodeRetention(shortened)))
	require.EqualValues(t, base, goldenKind[entry.Purge](t, "purge", entry.KindPurge, entry.EncodePurge(base)))
	erase := entry.Erase{Through: 300}
	require.Equal(t, erase, goldenKind[entry.Erase](t, "erase", entry.KindErase, entry.EncodeErase(erase)))
	guarded := entry.GuardedCutoff{To: base, Seen: 300}
	require.Equal(t, guarded, goldenKind[entry.GuardedCutoff](t, "guarded-cutoff", entry.KindGuardedCutoff,
		entry.EncodeGuardedCutoff(guarded)))
	s := entry.UserSnapshot{ID: "snapshot-1", Name: "20260101T000000Z-1"}
	require.Equal(t, s, goldenKind[entry.UserSnapshot](t, "snapshot", entry.KindUserSnapshot, entry.EncodeUserSnapshot(s)))
	common := entry.UserSnapshot{ID: "snapshot-1", Name: "20260101T000000Z-1", Common: true}
	require.Equal(t, common, goldenKind[entry.UserSnapshot](t, "snapshot-common", entry.KindCompatibleSnapshot,
		entry.EncodeUserSnapshot(common)))
	for name, x := range map[string]entry.Digest{"digest": goldenDigest(), "digest-state": {ID: "digest-2"}} {
		require.Equal(t, x, goldenKind[entry.Digest](t, name, entry.KindDigest, entry.EncodeDigest(x)))
	}
	for name, x := range map[string]entry.Shipped{"shipped": goldenShipped(), "shipped-empty": {}} {
		require.Equal(t, x, goldenKind[entry.Shipped](t, name, entry.KindShipped, entry.EncodeShipped(x)))
	}
	timed := goldenImport()
	timed.Term = 300
	for name, x := range map[string]entry.Import{"import": goldenImport(), "import-term": timed} {
		require.Equal(t, x, goldenKind[entry.Import](t, name, entry.KindImport, entry.EncodeImport(x)))
	}
	require.Equal(t, goldenSettings(), goldenKind[entry.Settings](t, "settings", entry.KindSettings,
		entry.EncodeSettings(goldenSettings())))
	_, p, err := entry.Open(golden(t, "noop", entry.EncodeNoop()))
	require.NoError(t, err)
	require.Empty(t, p)
}

func goldenResults() map[string]Result {
	return map[string]Result{
		"result": {Index: 1 << 40, Refused: []Rejection{
			{0, TooOld},
			{7, OutOfOrder},
			{300, Duplicate},
			{1 << 31, Invalid},
		}, Exemplars: 300},
		"result-ids":     {Index: 7, IDs: []uint64{300, 301, 0, 5}},
		"result-ok":      {Index: 7},
		"result-unknown": {Index: 8, Unknown: true},
		"result-late":    {Index: 8, Late: true},
		"result-error":   {Index: 9, Err: "no"},
	}
}

func TestGoldenResult(t *testing.T) {
	for name, want := range goldenResults() {
		b, err := want.MarshalBinary()
		require.NoError(t, err)
		b = golden(t, name, b)
		got := Result{Err: "left over", Refused: []Rejection{{1, 1}}}
		require.NoError(t, got.UnmarshalBinary(b))
		require.Equal(t, want, got, name)
		for i := range b {
			require.Error(t, new(Result).UnmarshalBinary(b[:i]), "%s truncated to %d bytes", name, i)
		}
		require.Error(t, new(Result).UnmarshalBinary(append(b, 0)), "%s with a trailing byte", name)
		b[0]++
		require.Error(t, new(Result).UnmarshalBinary(b), "%s with a newer version", name)
	}
}

// The numeric values of reasons are exchanged between versions and must not change.
func TestGoldenReasons(t *testing.T) {
	for i, want := range []string{"accepted", "too_old", "out_of_order", "duplicate", "out_of_bounds", "invalid", "not_owner", "too_many_series", "invalid"} {
		require.Equal(t, want, Reason(i).String())
		require.Equal(t, i == 0, Reason(i).Err() == nil)
	}
}

// entryText formats an entry for comparison. Comparing the structs would fail on NaNs and on reused
// buffers.
func entryText(e *entry.Append) []string {
	out := []string{}
	for i, s := range []*entry.Samples{&e.Known, &e.Fresh} {
		for ref, x := range s.All() {
			out = append(out, sampleLine(i, ref, x))
		}
		for _, x := range s.Exemplars {
			out = append(out, exemplarLine(i, x))
		}
	}
	for _, s := range e.Series {
		out = append(out, "series "+s.Labels.String())
	}
	for _, m := range e.Metadata {
		out = append(out, strings.Join([]string{"metadata", m.Family, string(m.Type), m.Unit, m.Help}, "|"))
	}
	out = append(out, fmt.Sprintf("claim %d %q %v", e.Claim.Term, e.Claim.Owner, e.Claim.Slot))
	for _, key := range entry.SortedKeys(e.Claim.Values) {
		out = append(out, fmt.Sprintf("value %q %#v", key, e.Claim.Values[key]))
	}
	return out
}
