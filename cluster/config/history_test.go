// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

// store applies requests as the leader does.
type store struct {
	t      *testing.T
	values kv.Snapshot
}

var pushTime = time.Date(2027, 1, 4, 10, 0, 0, 0, time.UTC)

func (s store) history() History {
	h, err := ReadHistory(s.values)
	require.NoError(s.t, err)
	return h
}

func (s store) push(r Request) (Step, error) {
	step, err := s.history().Plan(r, "alice", pushTime)
	values, encodeErr := step.Changes.Encoded()
	require.NoError(s.t, encodeErr)
	for key, value := range values {
		if s.values[key] = value; value == nil {
			delete(s.values, key)
		}
	}
	return step, err
}

func numbered(n int) Bundle { return texts{MainFile: fmt.Sprint("# ", n)}.bundle() }

func TestPlan(t *testing.T) {
	s := store{t, kv.Snapshot{}}
	first, second := Request{ID: "a", Files: numbered(1)}, Request{ID: "b", Base: 1, Files: numbered(2)}
	for _, r := range []Request{first, first, second, second} {
		step, err := s.push(r)
		require.NoError(t, err)
		require.Equal(t, r.Base+1, step.Version.Number, "a retry gets the same answer")
		require.False(t, step.Unchanged)
	}
	step, err := s.push(Request{ID: "c", Files: numbered(2)})
	require.NoError(t, err)
	require.True(t, step.Unchanged)

	_, err = s.push(Request{ID: "d", Base: 1, Files: numbered(3)})
	require.ErrorIs(t, err, ErrConflict)
	require.ErrorContains(t, err, "version 2 (alice, 2027-01-04T10:00:00Z) was stored first")
	_, err = s.push(first)
	require.ErrorIs(t, err, ErrConflict, "a late retry must not undo the next push")
	_, err = s.push(Request{ID: "e", Base: 2, RollbackTo: 7})
	require.ErrorIs(t, err, ErrInvalid)
	require.Len(t, s.history(), 2)

	_, err = s.push(Request{ID: "f", Base: 2, RollbackTo: 1})
	require.NoError(t, err)
	current := s.history().Current()
	require.Equal(t, Version{
		Number: 3, Time: pushTime, User: "alice", Request: "f", Origin: "a", RollbackOf: 1, Changed: []string{MainFile}, ChangedCount: 1,
	}, current.Version)
	files, err := current.Files()
	require.NoError(t, err)
	require.Equal(t, numbered(1), files)
}

func TestHistoryIsBounded(t *testing.T) {
	s := store{t, kv.Snapshot{}}
	push := func(files Bundle) {
		base := CurrentNumber(s.values)
		_, err := s.push(Request{ID: fmt.Sprint(base), Base: base, Files: files})
		require.NoError(t, err)
	}
	for i := range 25 {
		push(numbered(i))
	}
	require.Len(t, s.values, 2*MaxVersions)
	require.EqualValues(t, 16, s.history()[MaxVersions-1].Number)

	random := rand.NewChaCha8([32]byte{})
	for range 3 {
		incompressible := make([]byte, MaxBytes)
		_, _ = random.Read(incompressible)
		push(Bundle{MainFile: incompressible})
	}
	require.Len(t, s.history(), 2, "a rollback must stay possible")
}
