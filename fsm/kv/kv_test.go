// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package kv_test

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

func TestGetDistinguishesAbsentFromUndecodable(t *testing.T) {
	for _, c := range []struct {
		name    string
		stored  []byte
		want    int64
		found   bool
		wantErr bool
	}{
		{name: "absent"},
		{name: "valid", stored: []byte("12"), want: 12, found: true},
		{name: "empty", stored: []byte{}, found: true, wantErr: true},
		{name: "invalid", stored: []byte("twelve"), found: true, wantErr: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			got, found, err := kv.UploadPosition.Get(kv.Snapshot{"ship/until": c.stored})
			require.Equal(t, c.want, got)
			require.Equal(t, c.found, found)
			require.Equal(t, c.wantErr, err != nil, "error: %v", err)
		})
	}
}

func TestListReportsErrorsPerItem(t *testing.T) {
	state := kv.Snapshot{"stored-rules/c": []byte("3"), "stored-rules/b": []byte("{"), "stored-rules/a": []byte("1"), "adopt/a": []byte("9")}
	groups := kv.BindJSONMap[int](kv.StoredRuleGroups)
	require.Equal(t, []string{"a", "b", "c"}, groups.IDs(state))

	items := groups.List(state)
	require.Len(t, items, 3)
	require.Equal(t, kv.Item[int]{ID: "a", Value: 1}, items[0])
	require.ErrorContains(t, items[1].Err, "decode stored-rules/b")
	require.Equal(t, kv.Item[int]{ID: "c", Value: 3}, items[2])
}

func TestDropUnchanged(t *testing.T) {
	state := kv.Snapshot{"ship/until": []byte("1"), "history/kept": []byte("1"), "history/suspect/a": {1}}
	var c kv.Changes
	kv.UploadPosition.Set(&c, 1)
	kv.HistorySuspects.Delete(&c, "absent")
	c.DropUnchanged(state)
	require.True(t, c.Empty())

	kv.HistoryKept.Set(&c, 2)
	kv.HistorySuspects.Delete(&c, "a")
	c.DropUnchanged(state)
	got, err := c.Encoded()
	require.NoError(t, err)
	require.Equal(t, map[string][]byte{"history/kept": []byte("2"), "history/suspect/a": nil}, got)
}

func TestInvalidChangeFailsTheWholeSet(t *testing.T) {
	var c kv.Changes
	kv.BindJSON[float64](kv.IslandRecord).Set(&c, math.NaN())
	require.False(t, c.Empty())
	kv.UploadPosition.Set(&c, 1)
	_, err := c.Encoded()
	require.ErrorContains(t, err, "encode island/record")

	c = kv.Changes{}
	kv.Rules.SetEncoded(&c, map[string][]byte{"rules/group/a": nil, "ship/until": nil})
	_, err = c.Encoded()
	require.ErrorContains(t, err, "outside the namespace")
}

func TestZeroHandlesAreUnusable(t *testing.T) {
	var c kv.Changes
	require.Panics(t, func() { kv.Key[int]{}.Delete(&c) })
	require.Panics(t, func() { kv.Map[int]{}.Key("any") })
	require.Panics(t, func() { kv.BindJSONMap[int](kv.JSONMap{}) })
	require.Panics(t, func() { kv.BindMap(kv.Map[[]byte]{}, kv.Codec[int]{}) })
	require.Panics(t, func() { kv.Namespace{}.SetEncoded(&c, map[string][]byte{"any": nil}) })
}
