// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package assign

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"
)

// TestScenarios runs the files in testdata, which show the cluster as node n1 sees it. After an
// intended change of behavior, -rewrite updates their outputs.
//
// The directives are:
//
//	start [nodes=N] [cold]  begins with healthy members, led by n1; if cold, n1 has just started
//	lead                    prints the sets that n1 commits as the leader
//	node                    prints the changes of n1's state and decision
//	owners [targets=(...)] [machine=NAME] [interval=D]  prints the targets of each node
//
// The input of a directive changes the view, with the commands of scenario.apply. Then n1 decides
// once, unless the input ends with "advance". Each line of output says how much later it happened.
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		var s *scenario
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			switch d.Cmd {
			case "start":
				nodes := 3
				d.MaybeScanArgs(t, "nodes", &nodes)
				s = newScenario(t, nodes)
				s.run(d.Input, func() {})
				if !d.HasArg("cold") {
					s.run("advance 10s", func() { s.stepNode(); s.stepLeader() })
				}
				return ""
			case "lead":
				return s.run(d.Input, func() { s.stepNode(); s.print(s.stepLeader()...) })
			case "node":
				return s.run(d.Input, func() { s.print(s.stepNode()...) })
			case "owners":
				s.run(d.Input, func() { s.stepNode() })
				return s.owners(d)
			}
			d.Fatalf(t, "unknown directive %q", d.Cmd)
			return ""
		})
	})
}

// scenario holds the inputs of node n1, and its states.
type scenario struct {
	t         *testing.T
	view      View
	commits   Commits
	reports   map[string]Report // Of the live nodes.
	committed Set
	series    int64
	stalled   bool
	lastStep  time.Time

	state    State
	leader   LeaderState
	decision Decision
	facts    map[string]string // As of the previous step.

	begin  time.Time // Of the current directive.
	output []string
}

func newScenario(t *testing.T, nodes int) *scenario {
	now := time.Unix(0, 0).Add(1000 * TurnPeriod)
	s := &scenario{t: t, state: NewState(now), leader: NewLeaderState(now), reports: map[string]Report{}}
	s.view = View{Now: now, Self: "n1", Leader: "n1", Spreads: true, Missing: KeySets{}, Declined: KeySets{}}
	for i := range nodes {
		node := fmt.Sprint("n", i+1)
		s.view.Voters = append(s.view.Voters, node)
		s.report(node, nil)
	}
	s.commit(s.view.Voters, nil)
	return s
}

// run applies the commands in input, calls decide for each step, and returns what that has printed.
func (s *scenario) run(input string, decide func()) string {
	s.begin = s.view.Now
	s.output = nil
	decided := false
	for line := range strings.Lines(input) {
		words := strings.Fields(line)
		decided = words[0] == "advance"
		if !decided {
			s.apply(words[0], words[1:])
			continue
		}
		for range s.duration(words[1]) / time.Second {
			s.view.Now = s.view.Now.Add(time.Second)
			decide()
		}
	}
	if !decided {
		s.view.Now = s.view.Now.Add(time.Millisecond)
		decide()
	}
	return cmp.Or(strings.Join(s.output, "\n"), "no change")
}

func (s *scenario) print(lines ...string) {
	elapsed := s.view.Now.Sub(s.begin).Truncate(time.Second)
	for _, line := range lines {
		s.output = append(s.output, fmt.Sprintf("%s: %s", elapsed, line))
	}
}

// apply changes the view. The remaining command is "advance D", which decides once per second.
func (s *scenario) apply(command string, args []string) {
	v := &s.view
	switch command {
	case "report": // report NODE [CONDITION...]: the node is live, and otherwise healthy.
		s.report(args[0], args[1:])
	case "self": // self READINESS [CONDITION...]: replaces what n1 knows about itself.
		s.self(args[0], args[1:])
	case "silence": // silence NODE...: n1 no longer hears from the nodes.
		maps.DeleteFunc(s.reports, func(node string, _ Report) bool { return slices.Contains(args, node) })
	case "exit": // exit NODE...: their processes have ended.
		s.apply("silence", args)
		v.Exited = slices.Concat(v.Exited, args)
	case "leader": // leader [NODE]
		v.Leader = strings.Join(args, "")
	case "stall", "resume": // The cluster stops or resumes committing.
		s.stalled = command == "stall"
	case "pause": // pause D: time passes without a decision.
		v.Now = v.Now.Add(s.duration(args[0]))
	case "commit": // commit NODE...: all live nodes apply a new set.
		s.commit(args, nil)
	case "commit-on": // commit-on PEER NODE...: only that peer has applied the new set.
		s.committed = Set{Version: s.committed.Version + 1, Nodes: args[1:]}
		s.report(args[0], nil)
	case "no-set": // No set has ever been committed.
		s.committed = Set{}
		s.publishSet()
	case "series": // series N: the size of the cluster.
		n, err := strconv.ParseInt(args[0], 0, 64)
		require.NoError(s.t, err)
		s.series = n
	case "machines": // machines NODE,NODE... NODE...: one argument for each machine.
		byNode := map[string]string{}
		for _, machine := range args {
			for node := range strings.SplitSeq(machine, ",") {
				byNode[node] = machine
			}
		}
		v.Machines = MachinesOf(byNode)
	case "lack": // lack NODE KEY...: replaces the targets that the node has not discovered.
		v.Missing[args[0]] = keysOf(args[1:])
	case "decline": // decline NODE KEY...: replaces the targets that the node declines.
		v.Declined[args[0]] = keysOf(args[1:])
	default:
		s.t.Fatalf("unknown command %q", command)
	}
}

func (s *scenario) duration(text string) time.Duration {
	d, err := time.ParseDuration(text)
	require.NoError(s.t, err)
	return d
}

// setFlags sets the flags that are named in conditions, and clears the others.
func (s *scenario) setFlags(conditions []string, flags map[string]*bool) {
	require.Subset(s.t, slices.Collect(maps.Keys(flags)), conditions, "unknown condition")
	for name, flag := range flags {
		*flag = slices.Contains(conditions, name)
	}
}

func (s *scenario) report(node string, conditions []string) {
	r := Report{ID: node, Set: s.committed}
	var isIsland, withdrawn, leaderMode bool
	s.setFlags(conditions, map[string]*bool{
		"stale": &r.Stale, "relayed": &r.Relayed, "unreachable": &r.Unreachable,
		"island": &isIsland, "withdrawn": &withdrawn, "local-only": &r.LocalOnly,
		"cannot-commit": &r.CannotCommit, "backlogged": &r.Backlogged, "overloaded": &r.Overloaded,
		"isolated": &r.Isolated, "leader-mode": &leaderMode,
	})
	r.HasState = !isIsland
	r.Offers = !isIsland && !withdrawn
	r.Spreads = !isIsland && !leaderMode
	s.reports[node] = r
}

var readinessNames = map[string]Readiness{
	"ready": Ready, "lagging": Lagging, "unready": Unready, "disk-full": DiskFull,
	"clock-off": ClockOff, "draining": Draining, "stopped": Stopped,
}

func (s *scenario) self(readiness string, conditions []string) {
	require.Contains(s.t, readinessNames, readiness)
	v := &s.view
	v.Readiness = readinessNames[readiness]
	var leaderMode bool
	s.setFlags(conditions, map[string]*bool{
		"stopping": &v.Stopping, "idle": &v.Idle, "leader-mode": &leaderMode,
		"commits-wait": &v.CommitsWait, "commits-fail": &v.CommitsFail, "overloaded": &s.commits.Overloaded,
		"island": &v.IsIsland, "covered": &v.Covered, "lacks-targets": &v.LacksTargets, "lost-job": &v.LostJob,
	})
	v.Spreads = !leaderMode
}

func (s *scenario) commit(nodes []string, shares map[string]int) {
	s.committed = Set{Version: s.committed.Version + 1, Nodes: nodes, Shares: shares}
	s.publishSet()
}

func (s *scenario) publishSet() {
	for node, r := range s.reports {
		r.Set = s.committed
		s.reports[node] = r
	}
}

// observe completes the view. Like a real node, n1 sees its own report among the others.
func (s *scenario) observe() {
	if !s.stalled {
		s.view.Progress = s.view.Now
	}
	s.commits.Stuck = s.view.CommitsFail && !s.decision.ForgetFailures
	if s.commits.Stuck {
		s.commits.WithoutSuccess += s.view.Now.Sub(s.lastStep)
	} else {
		s.commits.WithoutSuccess = 0
	}
	s.lastStep = s.view.Now

	own := s.reports["n1"]
	own.Offers = s.state.Offers
	own.LocalOnly = s.state.LocalOnly
	own.CannotCommit = s.state.CannotCommit(s.commits)
	own.Isolated = s.state.Isolated
	own.Spreads = s.view.Spreads
	s.reports["n1"] = own
	byID := func(a, b Report) int { return cmp.Compare(a.ID, b.ID) }
	s.view.Live = slices.SortedFunc(maps.Values(s.reports), byID)
}

// stepLeader commits the set that StepLeader returns, and describes it.
func (s *scenario) stepLeader() (lines []string) {
	s.observe()
	v := LeaderView{Cluster: s.view.Cluster, Committed: s.committed, Series: s.series, LastIsolated: s.state.LastIsolated}
	var next *Set
	s.leader, next = checkedStep(s.t, StepLeader, s.leader, v)
	if next == nil {
		return nil
	}
	require.Equal(s.t, s.committed.Version+1, next.Version)
	s.commit(next.Nodes, next.Shares)
	line := "commit"
	for _, node := range next.Nodes {
		line += " " + node
		if share, ok := next.Shares[node]; ok {
			line += fmt.Sprintf("(%d/%d)", share, fullShare)
		}
	}
	return []string{line}
}

// stepNode calls Step, and again because that has changed n1's own report. It describes the changes.
func (s *scenario) stepNode() (lines []string) {
	for range 2 {
		s.observe()
		s.state, s.decision = checkedStep(s.t, Step, s.state, s.view)
		if s.decision.NewEpoch {
			lines = append(lines, "new epoch")
		}
	}
	facts := s.describe()
	for _, name := range slices.Sorted(maps.Keys(facts)) {
		if facts[name] != s.facts[name] {
			lines = append(lines, fmt.Sprintf("%s = %s", name, cmp.Or(facts[name], "-")))
		}
	}
	s.facts = facts
	return lines
}

// checkedStep calls step, and checks that it has not modified its arguments.
func checkedStep[S, V, D any](t *testing.T, step func(S, V) (S, D), state S, view V) (S, D) {
	before := fmt.Sprint(state, view)
	next, decision := step(state, view)
	require.Equal(t, before, fmt.Sprint(state, view))
	return next, decision
}

func (s *scenario) describe() map[string]string {
	state, a := s.state, s.decision.Assignment
	down := map[string]bool{}
	for _, m := range a.Machines {
		down[m.Name] = state.IsMachineDown(m.Name, s.view.Now)
	}
	return map[string]string{
		"report": namesOf(map[string]bool{
			"offers": state.Offers, "local-only": state.LocalOnly, "cannot-commit": state.CannotCommit(s.commits),
		}),
		"role": namesOf(map[string]bool{
			"member": state.IsMember, "island": state.IsIsland, "isolated": state.Isolated,
			"independent": state.Independent, "contested": state.LastContested.Equal(s.view.Now),
		}),
		"actions": namesOf(map[string]bool{
			"forget-failures": s.decision.ForgetFailures, "lacks-targets": s.decision.LacksTargets,
		}),
		"members":       strings.Join(a.Members, " "),
		"candidates":    strings.Join(a.Candidates, " "),
		"local-only":    strings.Join(a.LocalOnly, " "),
		"machines-down": namesOf(down),
	}
}

// namesOf lists the flags that are set.
func namesOf(flags map[string]bool) string {
	maps.DeleteFunc(flags, func(_ string, isSet bool) bool { return !isSet })
	return strings.Join(slices.Sorted(maps.Keys(flags)), " ")
}

// keysOf returns the sorted keys of targets such as t1, of siblings such as t1/a, of turns such as
// turn:t1, and of the only job, whose name is "job".
func keysOf(names []string) (keys []uint64) {
	for _, name := range names {
		target, isTurn := strings.CutPrefix(name, "turn:")
		key := xxhash.Sum64String(target)
		if isTurn {
			key = TurnKey(key)
		}
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return keys
}

// owners lists the targets of each node. With the argument machine, they are local to that machine.
func (s *scenario) owners(d *datadriven.TestData) string {
	names := strings.Fields("t1 t2 t3 t4 t5 t6 t7 t8 t9")
	interval := 15 * time.Second
	var machine string
	d.MaybeScanArgs(s.t, "targets", &names)
	d.MaybeScanArgs(s.t, "interval", &interval)
	d.MaybeScanArgs(s.t, "machine", &machine)

	a := s.decision.Assignment
	byOwner := map[string]string{}
	for _, name := range names {
		url, sibling, _ := strings.Cut(name, "/")
		target := Target{
			Key:        xxhash.Sum64String(url),
			SiblingKey: xxhash.Sum64String(url + "/" + sibling),
			JobKey:     xxhash.Sum64String("job"),
			Interval:   interval,
		}
		owner, down := a.Owner(target), false
		if machine != "" {
			i := slices.IndexFunc(a.Machines, func(m Machine) bool { return m.Name == machine })
			owner, down = a.LocalOwner(a.Machines[i].Nodes, target)
		}
		if down {
			owner += " reports as down"
		}
		byOwner[cmp.Or(owner, "nobody")] += " " + name
	}
	var out string
	for _, owner := range slices.Sorted(maps.Keys(byOwner)) {
		out += owner + ":" + byOwner[owner] + "\n"
	}
	return out
}
