// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"os"
	"regexp"
	"strconv"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/blockfile"
)

// residentBytes returns how much of the mapped files of b counts as memory of this process.
func residentBytes(t *testing.T, b *Block) (n int64) {
	smaps, err := os.ReadFile("/proc/self/smaps")
	require.NoError(t, err)
	for _, m := range regexp.MustCompile(b.Files.ULID.String()+`(?s:.*?)Rss: +(\d+) kB`).FindAllSubmatch(smaps, -1) {
		kib, err := strconv.ParseInt(string(m[1]), 10, 64)
		require.NoError(t, err)
		n += kib << 10
	}
	return n
}

func TestScanReleasesPages(t *testing.T) {
	series := make([]labels.Labels, releaseInterval)
	for i := range series {
		series[i] = labels.FromStrings("__name__", "m", "pod", strconv.Itoa(i))
	}
	b := makeBlocks(t, 1, series)[0]
	read := func(metric string) (samples int) {
		q, err := blockfile.NewQuerier(b, 0, 1)
		require.NoError(t, err)
		defer q.Close()
		for set := q.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchRegexp, "__name__", metric)); set.Next(); {
			if set.At().Iterator(nil).Next() == chunkenc.ValFloat {
				samples++
			}
		}
		return samples
	}
	require.Equal(t, len(series), read(".*"))
	require.Zero(t, residentBytes(t, b))
	require.Equal(t, len(series), read("m"))
	require.Greater(t, residentBytes(t, b), b.Size()/4, "a query may be repeated, so its pages stay")
}
