// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package quarantine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// restart starts the nodes again after a pause, and waits until they have exchanged their crashes.
func (w *testCluster) restart(ids ...string) {
	time.Sleep(3 * time.Second)
	for _, id := range ids {
		w.start(id)
	}
	time.Sleep(3 * time.Second)
}

func (w *testCluster) requireQuarantined(want int, ids ...string) {
	w.t.Helper()
	for _, id := range ids {
		require.Len(w.t, w.up[id].List(), want, "node %s", id)
	}
}

func TestCrashLoopOfOneNode(t *testing.T) {
	for name, ids := range map[string][]string{"single node": {"a"}, "three nodes": {"a", "b", "c"}} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, w *testCluster) {
				w.restart(ids...)
				for range loopCrashes {
					w.requireQuarantined(0, ids...)
					require.NoError(t, w.up["a"].try("bad", true))
					w.restart("a")
				}
				require.ErrorContains(t, w.up["a"].try("bad", true), "deucalion quarantine lift --id="+w.up["a"].List()[0].ID)
				require.Equal(t, []string{"a"}, w.up["a"].List()[0].OnlyOn)
				if len(ids) > 1 {
					require.NoError(t, w.up["b"].try("bad", false))
					time.Sleep(time.Second)
					require.NoError(t, w.up["a"].try("bad", false), "a success elsewhere must end the quarantine")
				}
			})
		})
	}
}

func TestSuccessOnAnotherNodeClearsWork(t *testing.T) {
	for name, announced := range map[string]bool{"new work": true, "known work": false} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, w *testCluster) {
				a, b, c := startThree(w)
				if !announced {
					require.NoError(t, a.try("slow", false))
				}
				require.NoError(t, a.try("slow", true))
				time.Sleep(10 * time.Millisecond)
				require.NoError(t, c.try("slow", false))
				w.restart("a")
				require.NoError(t, b.try("slow", true))
				w.restart("b")
				w.requireQuarantined(0, "a", "b", "c")
			})
		})
	}
}

func TestPowerCutsAreNoEvidence(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		startThree(w)
		for _, id := range []string{"a", "b", "a", "a", "c"} {
			_, err := w.up[id].Begin(t.Context(), Scrape, "slow")
			require.NoError(t, err)
			for _, id := range []string{"a", "b", "c"} {
				w.up[id].crash()
				time.Sleep(200 * time.Millisecond)
			}
			w.restart("a", "b")
			w.requireQuarantined(0, "a", "b")
			w.restart("c")
		}
	})
}

// A query that crashes all nodes at once looks like a power cut, but must not do so indefinitely.
func TestCrashLoopOfAllNodes(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		w.restart("a", "b")
		for range loopCrashes {
			require.NoError(t, w.up["a"].try("bad", true))
			require.NoError(t, w.up["b"].try("bad", true))
			w.restart("a", "b")
		}
		require.ErrorIs(t, w.up["a"].try("bad", true), ErrQuarantined)
		require.ErrorIs(t, w.up["b"].try("bad", true), ErrQuarantined)
	})
}

func TestLift(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		all := []string{"a", "b", "c"}
		crashTwo := func(query string) {
			require.NoError(t, w.up["a"].try(query, true))
			require.NoError(t, w.up["b"].try(query, true))
			w.restart("a", "b")
		}
		cutPower := func() {
			for _, n := range w.up {
				n.crash()
			}
		}
		startThree(w)
		crashTwo("one")
		crashTwo("two")
		_, err := w.up["c"].Lift(t.Context(), "0123")
		require.ErrorIs(t, err, ErrNotQuarantined)

		one := w.up["c"].List()[0]
		lifted, err := w.up["c"].Lift(t.Context(), one.ID)
		require.NoError(t, err)
		require.Equal(t, []protocol.QuarantinedWork{one}, lifted)
		w.requireQuarantined(1, all...)
		cutPower()
		w.restart(all...)
		w.requireQuarantined(1, all...)
		require.ErrorIs(t, w.up["a"].try("two", false), ErrQuarantined)

		w.up["b"].crash()
		_, err = w.up["a"].Lift(t.Context(), "")
		require.ErrorIs(t, err, ErrPartlyLifted)
		require.ErrorContains(t, err, "node b is unreachable")
		w.restart("b")
		w.requireQuarantined(0, all...)

		crashTwo("one")
		require.ErrorIs(t, w.up["c"].try("one", true), ErrQuarantined, "new crashes must count")
	})
}

// Slow peers and broken connections are no crashes, and a refuted crash is withdrawn.
func TestCrashNeedsProof(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		a, b, _ := startThree(w)
		crashes := func() int {
			a.mu.Lock()
			defer a.mu.Unlock()
			return len(a.crashes)
		}
		w.mu.Lock()
		w.up["b"] = nil // Its connections fail.
		w.mu.Unlock()
		require.NoError(t, a.try("new", false))
		time.Sleep(time.Minute)
		require.Zero(t, crashes())

		w.setCrashedAt(b.id, time.Now())
		time.Sleep(time.Second)
		require.Equal(t, 1, crashes())
		w.setCrashedAt(b.id, time.Time{})
		time.Sleep(time.Second)
		require.Zero(t, crashes())
	})
}

func TestSuccessesOfRemovedTargetsExpire(t *testing.T) {
	const hours = 1000
	q := Quarantine{successes: map[uint64]success{}}
	for i := range uint64(hours) {
		q.recordSuccess(i, Scrape, success{began: time.Duration(i) * time.Hour})
		require.Contains(t, q.successes, i-min(i, uint64(successTTL/time.Hour)))
	}
	require.LessOrEqual(t, len(q.successes), 10)
}

// A node with a new disk never reports its crash, but it no longer counts as down.
func TestReplacedNodeIsNoEvidence(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		a, b, _ := startThree(w)
		a.crash()
		a.dir = t.TempDir()
		w.restart("a")
		_, err := b.Begin(t.Context(), Write, "harmless")
		require.NoError(t, err)
		b.crash()
		time.Sleep(time.Second)
		w.requireQuarantined(0, "a", "c")
	})
}
