// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package health_test

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/health"
)

// model is a cluster without Raft, in which every transfer succeeds at once. n0 leads at first.
type model struct {
	leader    string
	transfers int
	trackers  map[string]*health.Tracker
	policies  map[string]*health.Policy
}

func newModel(nodes int) *model {
	m := &model{leader: "n0", trackers: map[string]*health.Tracker{}, policies: map[string]*health.Policy{}}
	for i := range nodes {
		id := fmt.Sprint("n", i)
		m.trackers[id], m.policies[id] = health.NewTracker(slog.New(slog.DiscardHandler), nil), new(health.Policy)
	}
	return m
}

func (m *model) check(reason health.Reason, check func(id string) health.Result) {
	for id, tracker := range m.trackers {
		tracker.AddHealthCheck(reason, func() health.Result { return check(id) })
	}
}

func (m *model) fail(reason health.Reason, fails func(id string) bool) {
	m.check(reason, func(id string) health.Result {
		if fails(id) {
			return health.Degradedf("broken")
		}
		return health.OK()
	})
}

// compareRules gives every node the rules "old", and returns the rules by node. A node with the rules
// "new" has kept the old ones.
func (m *model) compareRules() map[string]string {
	rules := map[string]string{}
	for id := range m.trackers {
		rules[id] = "old"
	}
	m.check(health.RulesDiffer, func(id string) health.Result {
		same := slices.DeleteFunc(slices.Collect(maps.Values(rules)), func(version string) bool { return version != rules[id] })
		if len(same) > len(rules)/2 {
			return health.OK()
		}
		return health.Result{State: health.Degraded, CanLead: rules[id] == "new"}
	})
	return rules
}

func (m *model) run(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(2 * time.Second) {
		others := map[string]health.Fitness{}
		for id, tracker := range m.trackers {
			tracker.Update()
			m.policies[id].Observe(tracker.Observations())
			others[id] = m.policies[id].Report()
		}
		delete(others, m.leader)
		for _, id := range slices.Sorted(maps.Keys(others)) {
			if reason, ok := m.policies[m.leader].Fitter(others[id]); ok {
				m.policies[m.leader].Transferring(reason)
				m.leader = id
				m.transfers++
				break
			}
		}
	}
}

func TestTransferNeedsStrictlyFitterVoter(t *testing.T) {
	for name, c := range map[string]struct {
		slow, noBucket []string
		leader         string
	}{
		"no fault":               {leader: "n0"},
		"leader":                 {slow: []string{"n0"}, leader: "n1"},
		"leader and a follower":  {slow: []string{"n0", "n1"}, leader: "n2"},
		"all nodes":              {slow: []string{"n0", "n1", "n2"}, leader: "n0"},
		"followers are worse":    {slow: []string{"n1", "n2"}, noBucket: []string{"n0"}, leader: "n0"},
		"followers are less bad": {slow: []string{"n0"}, noBucket: []string{"n1", "n2"}, leader: "n1"},
		"one fault is shared":    {slow: []string{"n0", "n1", "n2"}, noBucket: []string{"n0"}, leader: "n1"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newModel(3)
				m.fail(health.SlowFsync, func(id string) bool { return slices.Contains(c.slow, id) })
				m.fail(health.BucketAccess, func(id string) bool { return slices.Contains(c.noBucket, id) })
				m.run(health.Persistence)
				require.Zero(t, m.transfers)
				m.run(5 * time.Second)
				require.Equal(t, c.leader, m.leader)
				m.run(10 * time.Minute)
				require.LessOrEqual(t, m.transfers, 1)
			})
		})
	}
}

func TestUnknownIsNeverFitter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(3)
		m.trackers["n0"].AddHealthCheck(health.SlowFsync, func() health.Result { return health.Degradedf("broken") })
		m.run(time.Minute)
		require.Zero(t, m.transfers)
	})
}

func TestSharedFaultNoticedAtDifferentTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, start := newModel(3), time.Now()
		m.fail(health.BucketAccess, func(id string) bool {
			if id == "n0" {
				return time.Since(start) < 70*time.Second
			}
			return time.Since(start) > 10*time.Second && time.Since(start) < time.Minute
		})
		m.run(2 * time.Minute)
		require.Zero(t, m.transfers)
	})
}

func TestFaultOfEveryLeaderBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(3)
		m.fail(health.FileDescriptors, func(id string) bool { return id == m.leader })
		m.run(5 * time.Minute)
		require.Equal(t, 2, m.transfers, "each node gets one try")
		m.run(4 * time.Hour)
		m.transfers = 0
		m.run(2 * time.Hour)
		require.LessOrEqual(t, m.transfers, 3)
	})
}

func TestSuccessiveFaultsEachCauseTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, broken := newModel(3), ""
		m.fail(health.SlowFsync, func(id string) bool { return id == broken })
		for range 6 {
			broken = m.leader
			m.run(20 * time.Second)
			require.NotEqual(t, broken, m.leader)
			m.run(30 * time.Second)
		}
	})
}

func TestRollingReloadCausesAtMostOneTransfer(t *testing.T) {
	var orders func(done, rest []string)
	orders = func(done, rest []string) {
		for i := range rest {
			orders(append(slices.Clone(done), rest[i]), slices.Delete(slices.Clone(rest), i, i+1))
		}
		if len(rest) > 0 {
			return
		}
		for _, pause := range []time.Duration{10 * time.Second, 40 * time.Second} {
			synctest.Test(t, func(t *testing.T) {
				m := newModel(len(done))
				rules := m.compareRules()
				for _, id := range done {
					rules[id] = "new"
					m.run(pause)
				}
				m.run(30 * time.Second)
				require.LessOrEqual(t, m.transfers, 1, "order %v, pause %s", done, pause)
			})
		}
	}
	orders(nil, []string{"n0", "n1", "n2"})
	orders(nil, []string{"n0", "n1", "n2", "n3", "n4"})
}

func TestLeaderThatKeepsTheAgreedRulesStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(3)
		m.compareRules()["n0"] = "new"
		m.run(time.Hour)
		require.Zero(t, m.transfers)
	})
}

func TestLeaderWithoutTheAgreedRulesTransfersAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(3)
		rules := m.compareRules()
		for range 4 {
			broken := m.leader
			rules[broken] = "none"
			m.run(3 * time.Second)
			require.NotEqual(t, broken, m.leader)
			rules[broken] = "old"
		}
	})
}
