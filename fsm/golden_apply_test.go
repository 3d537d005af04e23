// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

type (
	chunkRef = chunks.HeadSeriesRef
	sample   = storage.Sample
)

func sampleLine(list int, ref chunkRef, x sample) string {
	if st := x.ST; st != 0 {
		x.ST = 0
		return fmt.Sprint(sampleLine(list, ref, x), " since ", st)
	}
	switch {
	case x.H != nil:
		return fmt.Sprintf("%d %d %d int %d %v", list, ref, x.T, x.H.CounterResetHint, histogramFields(*x.H))
	case x.FH != nil:
		return fmt.Sprintf("%d %d %d float %d %v", list, ref, x.T, x.FH.CounterResetHint, histogramFields(*x.FH))
	default:
		return fmt.Sprintf("%d %d %d %x", list, ref, x.T, math.Float64bits(x.V))
	}
}

// histogramFields formats a histogram field by field.
func histogramFields(h any) string { return fmt.Sprintf("%#v", h) }

func exemplarLine(list int, x record.RefExemplar) string {
	return fmt.Sprintf("%d %d %d exemplar %x %s", list, x.Ref, x.T, math.Float64bits(x.V), x.Labels)
}

func selectorText(d entry.Delete) string {
	var sb strings.Builder
	for _, ms := range d.Selectors {
		fmt.Fprintln(&sb, ms)
	}
	return sb.String()
}

// requireApplyStops checks that the entry b stops a new state machine with an error that contains
// wantErr.
func requireApplyStops(t *testing.T, b []byte, wantErr string) {
	t.Helper()
	f := newFSM(t, "")
	l := newLog(f)
	l.apply(t, goldenFresh().Encode())
	before := dump(t, f)
	require.Error(t, f.Check(b), "Check must reject the entry")
	r := f.Apply(2, 1, b)
	require.Contains(t, r.Err, wantErr)
	require.EqualValues(t, 2, r.Index)
	select {
	case <-f.Failed():
	default:
		t.Fatal("the state machine did not stop")
	}
	require.ErrorIs(t, f.Err(), entry.ErrFormat)
	require.ErrorContains(t, f.Err(), "entry 2")
	require.ErrorContains(t, f.Err(), wantErr)

	r = f.Apply(3, 1, goldenAppend().Encode())
	require.Contains(t, r.Err, wantErr, "later entries must report why they were not applied")
	require.Equal(t, before, dump(t, f), "later entries must have no effect")
	_, err := f.Snapshot()
	require.ErrorIs(t, err, entry.ErrFormat, "a stopped state machine must not produce snapshots")
}

func TestApplyStops(t *testing.T) {
	newer := entry.EncodeNoop()[:entryHead]
	newer[0] = entryVersion + 1
	for name, x := range map[string]struct {
		entry   []byte
		wantErr string
	}{
		"newer version":            {seal(newer), "must be upgraded"},
		"unknown kind":             {seal(newEntry(200)), "must be upgraded"},
		"kind zero":                {seal(newEntry(0)), "must be upgraded"},
		"empty":                    {nil, "0 bytes"},
		"too short":                {entry.EncodeNoop()[:5], "5 bytes"},
		"trailing bytes":           {seal(append(newEntry(entry.KindCutoff), 2, 2)), "trailing"},
		"truncated payload":        {seal(newEntry(entry.KindCutoff)), "unreadable"},
		"negative setting":         {entry.EncodeSettings(entry.Settings{MaxExemplars: -1}), "negative"},
		"unknown section":          {seal(append(newEntry(entry.KindAppend), 0x31, 0, 0, 0, 0)), "unknown section"},
		"truncated section":        {seal(append(newEntry(entry.KindAppend), 0x11, 9, 0, 0, 0)), "section 0x11"},
		"truncated section header": {seal(append(newEntry(entry.KindAppend), 0x11, 9)), "section head"},
		"duplicate section":        {seal(append(newEntry(entry.KindAppend), 0x20, 0, 0, 0, 0, 0x20, 0, 0, 0, 0)), "section 0x20"},
		"series ref out of range":  {(&entry.Append{Fresh: entry.Samples{Floats: []record.RefSample{{Ref: 3}}}}).Encode(), "the entry has 0 series"},
		"invalid JSON":             {seal(append(newEntry(entry.KindSettings), '{')), "unreadable"},
		"bad import":               {entry.EncodeImport(entry.Import{ID: "../../etc"}), "unreadable"},
		"bad matcher type":         {seal(append(newEntry(entry.KindDelete), 0, 0, 0, 1, 1, 9, 0, 0)), "matcher type"},
	} {
		t.Run(name, func(t *testing.T) { requireApplyStops(t, x.entry, x.wantErr) })
	}
}

// Every single-bit error is detected. Only some of the bits are tested with Apply, because each
// needs a new state machine.
func TestApplyFlippedBit(t *testing.T) {
	b := goldenAppend().Encode()
	for bit := range len(b) * 8 {
		b[bit/8] ^= 1 << (bit % 8)
		_, _, err := entry.Open(b)
		require.ErrorIs(t, err, entry.ErrFormat, "bit %d", bit)
		if bit%331 == 0 {
			requireApplyStops(t, b, "CRC-32C")
		}
		b[bit/8] ^= 1 << (bit % 8)
	}
	_, _, err := entry.Open(b)
	require.NoError(t, err)
}

// Labels that the TSDB would reject must never reach it, regardless of the proposer, because a
// storage error stops every node.
func TestApplyBadLabels(t *testing.T) {
	f := newFSM(t, "")
	l := newLog(f)
	e := goldenFresh()
	for i, pairs := range [][]string{{}, {"b", "x", "a", "x"}, {"a", "x", "a", "y"}, {"a", ""}} {
		var b labels.ScratchBuilder
		for p := range slices.Chunk(pairs, 2) {
			b.Add(p[0], p[1])
		}
		e.Series[i].Labels = b.Labels()
	}
	r := l.apply(t, e.Encode())
	require.NoError(t, f.Err())
	require.Equal(t, []Rejection{{0, Invalid}, {1, Invalid}, {2, Invalid}, {3, Invalid}, {4, Invalid}}, r.Refused)
	require.EqualValues(t, 2, f.replicated.table.Load().N.Load())
	require.Len(t, strings.Split(strings.TrimSpace(dump(t, f)), "\n"), 2)
}

// malformedAppends returns payloads that made the TSDB's record decoder panic, loop forever or
// allocate without bound.
func malformedAppends() map[string][]byte {
	huge := []byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f} // 2^63-1
	all := append(append([]byte(nil), huge[:8]...), 0xff, 0x01)          // 2^64-1
	many := binary.AppendUvarint(nil, 1<<40)
	section := func(tag byte, content []byte) []byte {
		return append(binary.LittleEndian.AppendUint32([]byte{tag}, uint32(len(content))), content...)
	}
	rec := func(tag byte, t record.Type, parts ...[]byte) []byte {
		return section(tag, append([]byte{byte(t)}, bytes.Join(parts, nil)...))
	}
	ref, head := make([]byte, 8), make([]byte, 16)
	plain := []byte{0, 0, 0, 0}
	hist := func(schema int32) []byte { // Ref, time, hint, schema, threshold, counts and sum.
		b := binary.AppendVarint([]byte{0, 0, 0}, int64(schema))
		b = append(append(b, ref...), 0, 0)
		return append(b, ref...)
	}
	const floats, known, knownFloats, custom, exemplars, series, meta = 0x11, 0x12, 0x13, 0x14, 0x16, 0x20, 0x30
	fhist := append(append([]byte{0, 0, 0, 0}, make([]byte, 24)...), ref...)
	return map[string][]byte{
		"huge label count":       rec(series, record.Series, ref, huge),
		"many labels":            rec(series, record.Series, ref, many),
		"long label":             rec(series, record.Series, ref, []byte{1}, all),
		"exemplar labels":        rec(exemplars, record.Exemplars, head, []byte{0, 0}, ref, huge),
		"spans":                  rec(known, record.HistogramSamples, head, hist(0), huge),
		"many spans":             rec(known, record.HistogramSamples, head, hist(0), many),
		"buckets":                rec(known, record.HistogramSamples, head, hist(0), []byte{0, 0}, many),
		"float spans":            rec(knownFloats, record.FloatHistogramSamples, head, fhist, many),
		"float buckets":          rec(knownFloats, record.FloatHistogramSamples, head, fhist, []byte{0, 0}, many),
		"custom values":          rec(custom, record.CustomBucketsHistogramSamples, head, hist(histogram.CustomBucketsSchema), plain, many),
		"unknown schema":         rec(known, record.HistogramSamples, head, hist(100), plain),
		"reserved schema":        rec(known, record.HistogramSamples, head, hist(20), plain),
		"custom in plain":        rec(known, record.HistogramSamples, head, hist(histogram.CustomBucketsSchema), plain, []byte{0}),
		"plain in custom":        rec(custom, record.CustomBucketsHistogramSamples, head, hist(0), plain),
		"wrong record type":      rec(known, record.Samples),
		"many floats":            section(floats, many),
		"empty run of floats":    section(floats, []byte{1, 0, 0, 0, 0}),
		"run of many floats":     section(floats, append(append([]byte{2}, many...), 0, 0)),
		"floats without values":  section(floats, []byte{2, 2, 2, 2}),
		"value of nine bytes":    section(floats, append([]byte{1, 1, 2, 2, 0x90}, ref...)),
		"invalid value encoding": section(floats, []byte{1, 1, 2, 2, 0x01, 1}),
		"bytes after floats":     section(floats, []byte{1, 1, 2, 2, 0x10, 1, 1}),
		"metadata":               section(meta, append([]byte{1}, all...)),
	}
}

func TestDecodeMalformedAppends(t *testing.T) {
	for name, p := range malformedAppends() {
		t.Run(name, func(t *testing.T) {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			require.ErrorIs(t, new(entry.Append).Decode(p), entry.ErrFormat)
			runtime.ReadMemStats(&after)
			require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(1<<20))
		})
	}
}
