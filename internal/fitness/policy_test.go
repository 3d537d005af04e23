// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fitness_test

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/fitness"
	"github.com/deucaliondb/deucalion/internal/health"
)

// model is a cluster without Raft, in which every transfer succeeds at once. n0 leads at first.
type model struct {
	leader    string
	elected   time.Time
	transfers int
	trackers  map[string]*health.Tracker
	policies  map[string]*fitness.Policy
}

func newModel(nodes int) *model {
	m := &model{leader: "n0", trackers: map[string]*health.Tracker{}, policies: map[string]*fitness.Policy{}}
	for i := range nodes {
		id := fmt.Sprint("n", i)
		m.trackers[id], m.policies[id] = health.NewTracker(slog.New(slog.DiscardHandler), nil), new(fitness.Policy)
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

// compareRules gives every node the rules "old", and returns the rules by node.
func (m *model) compareRules() map[string]string {
	rules := map[string]string{}
	for id := range m.trackers {
		rules[id] = "old"
	}
	m.check(health.RulesDiffer, func(id string) health.Result {
		counts := map[string]int{}
		for _, version := range rules {
			counts[version]++
		}
		result := health.Result{Version: rules[id]}
		switch {
		case counts[rules[id]] > len(rules)/2:
			result.State = health.Healthy
		case slices.Max(slices.Collect(maps.Values(counts))) > len(rules)/2:
			result.State = health.Degraded
		}
		return result
	})
	return rules
}

func (m *model) run(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(2 * time.Second) {
		others := map[string]fitness.Report{}
		for id, policy := range m.policies {
			others[id] = policy.Report()
		}
		for id, tracker := range m.trackers {
			tracker.Update()
			m.policies[id].Observe(tracker.Observations(), others)
			others[id] = m.policies[id].Report()
		}
		delete(others, m.leader)
		for _, id := range slices.Sorted(maps.Keys(others)) {
			if reason, ok := m.policies[m.leader].Fitter(fitness.Leader{ID: m.leader, Elected: m.elected, Voters: others}, id); ok {
				m.policies[m.leader].Transferring(reason, id, others[id])
				m.leader, m.elected = id, time.Now()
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
				m.run(fitness.Persistence)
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

func TestRollingReloadOfRulesAndEndpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(3)
		config := m.compareRules()
		// The new configuration also adds a remote_write endpoint.
		m.fail(health.RemoteWriteDiffers, func(id string) bool { return config[id] == "old" && config["n2"] == "new" })
		for _, id := range []string{"n0", "n2", "n1"} {
			config[id] = "new"
			m.run(time.Minute)
		}
		require.Equal(t, 1, m.transfers)

		// Once the reload is complete, a return to the old configuration is a fault of its own.
		config[m.leader] = "old"
		m.run(20 * time.Second)
		require.Equal(t, 2, m.transfers)
	})
}

func TestSuccessorThatIsLeftWithoutEndpointTransfers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(3)
		config := m.compareRules()
		m.fail(health.RemoteWriteDiffers, func(id string) bool { return config[id] == "old" && config["n2"] == "new" })
		config["n0"] = "new"
		m.run(time.Minute)
		require.Equal(t, "n1", m.leader)
		config["n2"] = "new"
		m.run(2 * time.Minute)
		require.NotEqual(t, "n1", m.leader)
	})
}

func TestNodeElectedWithWrongRulesTransfersAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(3)
		m.compareRules()["n0"], m.elected = "none", time.Now()
		m.run(3 * time.Second)
		require.Equal(t, "n1", m.leader)
	})
}

func TestRulesFaultsAreNotMistakenForReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(3)
		rules := m.compareRules()
		for range 4 {
			broken := m.leader
			rules[broken] = "none"
			m.run(20 * time.Second)
			require.NotEqual(t, broken, m.leader)
			rules[broken] = "old"
		}

		// A reload that never reaches the successor.
		rules[m.leader] = "new"
		m.run(time.Minute)
		left := m.leader
		for id := range rules {
			rules[id] = "new"
		}
		rules[left] = "old"
		m.run(55 * time.Minute)
		require.Equal(t, left, m.leader)
		m.run(5 * time.Minute)
		require.NotEqual(t, left, m.leader)
	})
}
