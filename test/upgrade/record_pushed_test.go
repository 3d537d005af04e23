// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && record

package upgrade_test

import (
	"context"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage"
)

// directLog applies each entry at once.
type directLog struct{ *fsm.FSM }

func (l directLog) Propose(_ context.Context, data []byte) (fsm.Result, error) {
	index, _ := l.Applied()
	result := l.Apply(index+1, 1, data)
	l.Publish(index+1, 1)
	return result, nil
}

func (l directLog) ProposeWith(ctx context.Context, data []byte, _ entry.Mode) (fsm.Result, error) {
	return l.Propose(ctx, data)
}

func (l directLog) ReadIndex(context.Context) (uint64, error) {
	index, _ := l.Applied()
	return index, nil
}

// TestMakePushed records pushedRelease. It runs no node, because the outage lasts two hours.
func TestMakePushed(t *testing.T) {
	log := directLog{openState(t, "")}
	propose := func(data []byte) {
		_, err := log.Propose(t.Context(), data)
		require.NoError(t, err)
	}
	write := func(o entry.WriteOptions, name string, at time.Time) {
		b := log.NewBatch()
		defer b.Release()
		b.SetWriteOptions(o)
		b.Series(labels.FromStrings("__name__", name))
		b.Add(storage.Sample{T: at.UnixMilli(), V: 1})
		_, err := b.Commit(t.Context(), log)
		require.NoError(t, err)
	}
	from, to := time.UnixMilli(base), time.UnixMilli(base+2*hour)
	var changes kv.Changes
	kv.BindJSON[any](kv.IslandRecord).Set(&changes, map[string]any{"alive": to, "outages": []map[string]time.Time{{"from": from, "to": to}}})
	values, err := changes.Encoded()
	require.NoError(t, err)
	client, rule := entry.WriteOptions{}, entry.WriteOptions{Owner: "group", Values: values}
	propose(entry.EncodeSettings(entry.Settings{MinVersion: entry.Level}))
	write(client, "forgotten", from)
	write(client, "first", to)
	write(rule, "recorded", to)
	write(client, "second", to)
	propose(entry.EncodeForget(entry.Forget{Before: base + hour}))
	require.EqualValues(t, 3, log.SeriesCount())
	want := map[string]bool{"forgotten": true, "first": true, "recorded": false, "second": true}
	requirePushed(t, log.FSM, want)

	snapshot, err := log.Snapshot()
	require.NoError(t, err)
	defer snapshot.Release()
	dir := t.TempDir()
	require.NoError(t, snapshot.Persist(t.Context(), dir))
	pack(t, pushedRelease, dir, want)
}
