// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

func TestRepairFitsOnTheDisk(t *testing.T) {
	const available = 150 << 10
	h, want := newHarness(t), generate("m", 15, window, minute, 1)
	h.write(want)
	require.Equal(t, 1, h.upload(window))
	h.edit(func(e *edit) { e.setHealth(&e.blocks[0], bucket.Corrupt) })
	h.setDisk(available, 1<<40)
	h.upload(bucket.Range{From: 40 * hour, To: window.To})
	require.Empty(t, h.get().Retired, "the start of the block is not repaired yet")
	h.upload(window)
	require.LessOrEqual(t, h.peakScratch, int64(available))
	require.Empty(t, unhealthyBlocks(h.get()))
	h.requireSamples(want, h.get(), 0)
}

func TestRetentionWaitsForAWholeRepair(t *testing.T) {
	h := newHarness(t)
	oldest := OldestNotUploaded(h.fsm)
	h.write(generate("m", 1, window, hour, 1))
	h.upload(window)
	require.Equal(t, UploadPosition(h.fsm), oldest())

	h.edit(func(e *edit) { e.setHealth(&e.blocks[0], bucket.Corrupt) })
	h.upload(bucket.Range{To: 24 * hour})
	require.Equal(t, window.From, oldest(), "the nodes must keep the half that is already repaired")

	h.upload(bucket.Range{From: 24 * hour, To: window.To})
	require.Empty(t, unhealthyBlocks(h.get()))
	require.Equal(t, UploadPosition(h.fsm), oldest())
}

func TestUploadOnALowDisk(t *testing.T) {
	h, want := newHarness(t), generate("m", 1, window, hour, 1)
	h.write(want)
	h.disk().Configure(diskbudget.Config{MinFree: 1 << 30, DiskSpace: func(string) (int64, int64, error) { return 1<<30 - 1, 1 << 40, nil }})
	h.upload(window)
	h.requireSamples(want, h.get(), 0)
}

func TestEmptyRangesTakeOneStep(t *testing.T) {
	h, decades := newHarness(t), bucket.Range{To: 5000 * compactionWindow}
	want := samples{"m": {hour: 1, decades.To - hour: 2}}
	h.write(want)
	require.Equal(t, 3, h.upload(decades))
	imported := samples{"n": want["m"]}
	h.uploadOld(imported, decades)
	h.requireSamples(want.fill(imported), h.get(), 0)
}

func TestRepeatedImportUploadsOnlyMissingSamples(t *testing.T) {
	h, want := newHarness(t), generate("m", 3, window, hour, 1)
	h.uploadOld(want, window)
	before := h.written()
	h.uploadOld(want, window)
	require.Equal(t, before, h.written())
	require.Len(t, h.get().Blocks, 1)

	h.delete("m0")
	h.uploadOld(want.fill(samples{"m1": {1: 7}}), window)
	h.requireSamples(want, h.get(), 0)
}

// smallImports adds an hourly series to a range, by each way in which old samples reach the bucket.
var smallImports = map[string]func(*harness, samples, bucket.Range){
	"old samples": func(h *harness, s samples, r bucket.Range) { h.uploadOld(s, r) },
	"local":       func(h *harness, s samples, r bucket.Range) { h.write(s); h.upload(r) },
}

func TestSmallImportsNeitherRewriteNorPileUp(t *testing.T) {
	for name, add := range smallImports {
		t.Run(name, func(t *testing.T) {
			h, want := newHarness(t), generate("m", 10, window, minute, 1)
			h.write(want)
			h.upload(window)
			large, before := h.get().Blocks[0], h.written()
			for i := range 16 {
				s := generate(fmt.Sprint("rule", i), 1, window, hour, 1).fill(samples{"m3": {int64(i) + 1: 7}})
				add(h, s, window)
				want.fill(s)
				h.settle()
				require.LessOrEqual(t, len(h.get().Blocks), 4)
			}
			require.Contains(t, h.get().Blocks, large)
			require.Less(t, h.written()-before, large.Bytes())
			h.requireSamples(want, h.get(), 0)
		})
	}
}

// BenchmarkAgeingSmallImport imports one hourly series into a year of blocks. It reports the bytes
// written to the bucket, relative to a limit of 10 times the import plus 1 MiB.
func BenchmarkAgeingSmallImport(b *testing.B) {
	year := bucket.Range{To: 183 * compactionWindow}
	for _, name := range slices.Sorted(maps.Keys(smallImports)) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				h := newHarness(b)
				for from := year.From; from < year.To; from += compactionWindow {
					h.write(generate("m", 20, bucket.Range{From: from, To: from + compactionWindow}, 5*minute, 1))
				}
				h.upload(year)
				rule, before := generate("rule", 1, year, hour, 1), h.written()
				dir, _ := h.block(rule, year)
				smallImports[name](h, rule, year)
				h.settle()
				imported, written := float64(durable.Size(dir)), float64(h.written()-before)
				b.ReportMetric(float64(before), "bucket-bytes")
				b.ReportMetric(imported, "import-bytes")
				b.ReportMetric(written, "written-bytes")
				b.ReportMetric(written/(10*imported+1<<20), "written/limit")
			}
		})
	}
}
