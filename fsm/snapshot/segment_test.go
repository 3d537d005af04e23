// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"fmt"
	"iter"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

type seriesList []Series

func (l seriesList) From(id uint64) iter.Seq[Series] {
	return slices.Values(l[sort.Search(len(l), func(i int) bool { return l[i].ID >= id }):])
}

func writeSnapshot(t *testing.T, series seriesList, previous string) (string, Manifest) {
	dir, s := t.TempDir(), &State{SeriesSource: series}
	segments, err := s.WriteLabels(t.Context(), dir, Previous{Dir: previous})
	require.NoError(t, err)
	state, err := s.WriteContext(t.Context(), dir)
	require.NoError(t, err)
	m := Manifest{Version: Version, State: state, Labels: segments}
	require.NoError(t, m.Write(dir))
	return dir, m
}

func randomSeries(random *rand.Rand, n int) (all seriesList) {
	var id uint64
	for range n {
		id += 1 + random.Uint64N(2)*random.Uint64N(1000)
		pairs := []string{"__name__", fmt.Sprint("m", random.IntN(3))}
		for i := range random.IntN(5) {
			size := []int{0, 1, 1, 1, 300, frameBytes}[random.IntN(5)+random.IntN(50)/49]
			pairs = append(pairs, fmt.Sprint("l", 2*i+random.IntN(2)), strings.Repeat("v", size))
		}
		all = append(all, Series{ID: id, LastT: int64(random.Uint64()), Kind: byte(id % 3), Labels: labels.FromStrings(pairs...)})
	}
	return all
}

func TestLabelsRoundTrip(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	want := randomSeries(random, 3000)
	dir, _ := writeSnapshot(t, want, "")
	var got seriesList
	_, err := ReadState(dir, func(s Series) { got = append(got, s) })
	require.NoError(t, err)
	require.Equal(t, want, got)

	r := NewLabelReader(dir)
	defer r.Close()
	for _, i := range random.Perm(len(want)) {
		ls, err := r.Get(want[i].ID)
		require.NoError(t, err)
		require.Equal(t, want[i].Labels, ls)
		if absent := want[i].ID - 1; i == 0 || want[i-1].ID != absent {
			_, err := r.Get(absent)
			require.ErrorIs(t, err, ErrUnusable)
		}
	}
}

// A reader never returns wrong labels, and loses only the frames that are corrupt in both copies.
func TestLabelsOfCorruptSegment(t *testing.T) {
	random := rand.New(rand.NewPCG(2, 2))
	want := randomSeries(random, 500)
	dir, m := writeSnapshot(t, want, "")
	name := filepath.Join(dir, m.Labels[0].Path)
	intact, err := os.ReadFile(name)
	require.NoError(t, err)
	for round := range 100 {
		data := slices.Clone(intact)
		data[random.IntN(len(data))] ^= 1 << random.IntN(8)
		spare, both := intact, round%2 == 0
		if both {
			spare = data
		}
		require.NoError(t, os.WriteFile(name, data, 0o666))
		require.NoError(t, os.WriteFile(name+spareSuffix, spare, 0o666))
		r, lost := NewLabelReader(dir), 0
		for _, s := range want {
			ls, err := r.Get(s.ID)
			if err != nil {
				require.ErrorIs(t, err, ErrUnusable)
				lost++
				continue
			}
			require.True(t, labels.Equal(s.Labels, ls))
		}
		r.Close()
		require.Equal(t, both, lost > 0)
		require.LessOrEqual(t, lost, frameSeries)
	}
}

func TestLargeTableIsSplit(t *testing.T) {
	var series seriesList
	ls := labels.FromStrings("a", "b")
	for id := range uint64(2*segmentSeries + 2) {
		series = append(series, Series{ID: id + 1, Labels: ls})
	}
	dir, first := writeSnapshot(t, series[:len(series)-1], "")
	require.Len(t, first.Labels, 3)
	dir, second := writeSnapshot(t, series, dir)
	require.Equal(t, first.Labels, second.Labels[:3])
	read := 0
	_, err := ReadState(dir, func(Series) { read++ })
	require.NoError(t, err)
	require.Len(t, series, read)
}

// A manifest may come from another node.
func TestSegmentPathStaysInSnapshot(t *testing.T) {
	for _, path := range []string{"labels/../state", "/labels/1-1", "labels/1-1.spare", "labels/1-1\n"} {
		dir, m := writeSnapshot(t, randomSeries(rand.New(rand.NewPCG(3, 3)), 1), "")
		m.Labels[0].Path = path
		require.NoError(t, os.Remove(filepath.Join(dir, ManifestName)))
		require.NoError(t, m.Write(dir))
		_, err := ReadManifest(dir)
		require.ErrorIs(t, err, ErrUnusable)
	}
}
