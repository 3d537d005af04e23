// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"math"
	"strings"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage"
)

// TestEncode covers the format in which block lists are stored in the log and in snapshots.
func TestEncode(t *testing.T) {
	list := []Block{
		{ULID: ulid.MustParse("01HZZZZZZZZZZZZZZZZZZZZZZZ"), MinTime: -7, MaxTime: 5, Index: 1 << 40, Sizes: []int64{1, 512 << 20, 3}},
		{ULID: ulid.MustParse("01HZZZZZZZZZZZZZZZZZZZZZZY"), MinTime: 5, MaxTime: 9, Imported: true},
	}
	require.Greater(t, list[1].Rank(), list[0].Rank(), "imported blocks should have the lowest precedence")
	b := EncodeBlocks([]Block{list[1], list[0]})
	have, err := DecodeBlocks(b)
	require.NoError(t, err)
	require.Equal(t, list, have)
	// 0.2.0 wrote only the first section. The second has 16 bytes for each of these blocks.
	firstSection := len(b) - 16*len(list)
	for i := range b {
		have, err := DecodeBlocks(b[:i:i])
		if i != firstSection {
			require.Error(t, err)
			continue
		}
		require.NoError(t, err)
		require.Equal(t, list, have)
	}
	none, err := DecodeBlocks(nil)
	require.NoError(t, err)
	require.Empty(t, none)
}

func TestPending(t *testing.T) {
	all := [][]*labels.Matcher{{labels.MustNewMatcher(labels.MatchEqual, "a", "b")}}
	c := Catalog{Cutoff: 40, Changes: []fsm.Change{
		{Index: 5, Deletion: storage.Deletion{Mint: 0, Maxt: 10, Selectors: all}},
		{Index: 6, Deletion: storage.Deletion{Mint: 0, Maxt: 50}}, // An import.
		{Index: 7, Deletion: storage.Deletion{Mint: 30, Maxt: 60, Selectors: all}},
	}}
	pending := func(index uint64, mint, maxt int64) (out []int64) {
		for _, d := range c.Pending(Block{Index: index, MinTime: mint, MaxTime: maxt}) {
			out = append(out, d.Mint)
		}
		return out
	}
	require.Equal(t, []int64{0}, pending(4, 0, 20))
	require.Empty(t, pending(5, 0, 20))
	require.Equal(t, []int64{0, 30}, pending(0, 10, 31))
	require.Empty(t, pending(0, 11, 30))
	require.EqualValues(t, 40, c.OldestNotUploaded(), "retention should wait until the import is uploaded")
	ivs := c.Pending(Block{MinTime: 20, MaxTime: 40}).Hidden(labels.FromStrings("a", "b"), 20, 39)
	require.Len(t, ivs, 1)
	require.EqualValues(t, 30, ivs[0].Mint)
	require.EqualValues(t, 39, ivs[0].Maxt)
	require.Empty(t, c.Pending(Block{MinTime: 20, MaxTime: 40}).Hidden(labels.FromStrings("a", "c"), 20, 39))
}

func TestEncodeOwnership(t *testing.T) {
	list := []Block{
		{
			ULID: ulid.ULID{1}, MaxTime: 5, Owner: Own, Scope: 1 << 63, Mirror: true, Written: 1 << 41, Proof: Superseded, Successor: ulid.ULID{2},
		},
		{
			ULID: ulid.ULID{2}, MaxTime: 6, Owner: Adopted, Replica: `{replica="ü"}`, Checked: 9, Inputs: 24, Masked: true, Health: Corrupt,
		},
		{ULID: ulid.ULID{3}, MaxTime: 7, Owner: Foreign, NoCompact: true, Proof: Expired},
		{ULID: ulid.ULID{4}, MaxTime: 8},
	}
	b := EncodeBlocks(list)
	have, err := DecodeBlocks(b)
	require.NoError(t, err)
	require.Equal(t, list, have)
	_, err = DecodeBlocks(b[:len(b)-1])
	require.Error(t, err)
}

// The recording is of log format level 15, and must stay readable.
func TestEncodeLineage(t *testing.T) {
	id := func(first string) string { return first + strings.Repeat("\x00", 15) }
	recorded := "\x01" + id("\x01") + "\x00\x0a\x00\x00\x00" + "\x01\x60" + strings.Repeat("\x00", 14) + "\x0e" + id("\x02") + id("\x03")
	list := []Block{{ULID: ulid.ULID{1}, MaxTime: 5, Owner: Own, Lineage: Lineage{7, ulid.ULID{2}, ulid.ULID{3}}}}
	require.Equal(t, recorded, string(EncodeBlocks(list)))
	have, err := DecodeBlocks([]byte(recorded))
	require.NoError(t, err)
	require.Equal(t, list, have)
}

// If an adoption races with the leader's rewrite of the block lists, it must change only the owner
// of the blocks.
func TestAddedChangesOnlyTheOwner(t *testing.T) {
	listed := Block{ULID: ulid.ULID{1}, Owner: Foreign, Checked: 4}
	retired := Block{ULID: ulid.ULID{2}, Owner: Foreign, Proof: Expired}
	imported := Block{ULID: ulid.ULID{3}, Owner: Own}
	var changes kv.Changes
	SetBlocks(&changes, Catalog{}, []Block{listed, retired})
	AddBlocks(&changes, ulid.ULID{9},
		Block{ULID: listed.ULID, Owner: Adopted, Scope: 7}, Block{ULID: retired.ULID, Owner: Adopted, Scope: 7}, imported)
	values, err := changes.Encoded()
	require.NoError(t, err)
	c, err := decode(values, nil)
	require.NoError(t, err)
	listed.Owner, listed.Scope, retired.Owner, retired.Scope = Adopted, 7, Adopted, 7
	require.Equal(t, []Block{listed, imported}, c.Blocks)
	require.Equal(t, []Block{retired}, c.Retired)
}

func TestDecodeEmptyStore(t *testing.T) {
	c, err := decode(kv.Snapshot{}, nil)
	require.NoError(t, err)
	require.Equal(t, Catalog{First: math.MaxInt64}, c)
}

// A value that is empty or undecodable must not be treated as absent.
func TestDecodeRejectsInvalidValues(t *testing.T) {
	id := ulid.ULID{1}.String()
	for _, key := range []string{
		storedBlocks.Name(), storedRetired.Name(), storedAdded.Key(id).Name(), storedState.Name(),
		storedInherited.Name(), storedReview.Name(), storedMasks.Key(kv.HexID(1)).Name(),
		kv.HistoryKept.Name(), kv.HistoryChanges.Key(kv.HexID(1)).Name(),
		kv.HistoryUploading.Key("not a ULID").Name(), kv.HistorySuspects.Key("not a ULID").Name(),
	} {
		for _, value := range [][]byte{{}, {0xff}} {
			_, err := decode(kv.Snapshot{key: value}, nil)
			require.ErrorContains(t, err, key)
		}
	}
}

func TestRanges(t *testing.T) {
	all := Ranges{}.Add(Range{6, 8}).Add(Range{0, 2}).Add(Range{2, 3}).Add(Range{5, 5})
	require.Equal(t, Ranges{{0, 3}, {6, 8}}, all)
	require.Equal(t, Ranges{{0, 1}, {2, 3}, {6, 8}}, all.Remove(Range{1, 2}))
	require.Equal(t, Ranges{{7, 8}}, all.Remove(Range{-1, 7}))
	require.False(t, all.Overlaps(Range{3, 6}))
	require.True(t, all.Overlaps(Range{3, 7}))
}
