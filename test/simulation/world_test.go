// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/monitor/scrape"
	"github.com/deucaliondb/deucalion/server"
	"github.com/deucaliondb/deucalion/storage/expiry"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// recoveryTimeout is the time within which all nodes must be ready after the last fault.
const recoveryTimeout = 3 * time.Minute

var simulationStart = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)

// TestMain resolves a name before any test runs. Otherwise package net would create a global
// channel inside the first synctest bubble that does a lookup.
func TestMain(m *testing.M) {
	_, _ = net.LookupHost("localhost")
	debug.SetGCPercent(400) // Runs are limited by CPU time, not by memory.
	os.Exit(m.Run())
}

// world is the environment of one simulation run: a cluster, its network and a record of the
// faults.
type world struct {
	*testing.T
	seed   uint64
	net    *simnet.Net
	dir    string
	config string // Prometheus configuration of all nodes
	// editConfig, if not nil, changes config before it is written to the file of a machine.
	editConfig func(*machine, *config.Config)
	logger     *slog.Logger
	machines   []*machine
	fleet      *fleet            // nil in scenarios that are not about scrapes or alerts
	killed     sync.WaitGroup    // killed processes that are still shutting down
	background sync.WaitGroup    // writes that a fault has started
	repairedAt time.Time         // when the last fault ended
	nodeCount  int               // number of node IDs assigned so far
	leaders    map[uint64]string // leader of each term; owned by watchLeaders
	// allDisksFull holds the times at which all disks were full. Rule results are lost then, as
	// they are on a single Prometheus server.
	allDisksFull []time.Time
	downtimes    []time.Time    // when all nodes went down; rules skip the time without scrapes
	quorumLosses []time.Time    // start and end times of quorum losses
	slowFaults   bool           // whether injectFault adds slow faults, and checks for progress after long pauses
	rollbacks    bool           // whether disks are rolled back to earlier states
	firstLevel   uint32         // machine.formatLevel of new machines
	firstPolicy  *expiry.Policy // machine.policy of new machines
	exitOnFatal  bool           // whether a fatal error cuts a process off at once, and not only at its restart
	shardMode    scrape.ShardMode
	// outOfOrderWindow is 0 unless a scenario sets it, which is stricter than the default.
	outOfOrderWindow time.Duration
	storageFlags
	// editOptions, if not nil, changes the options with which a process starts.
	editOptions func(*process, *server.Config)
	// beforeExit, if not nil, is called when a process is killed, or has shut down.
	beforeExit func(*process)
}

// simulate runs a cluster through the faults of seed that have the given indexes.
func simulate(t *testing.T, seed uint64, faults []int) {
	inWorld(t, seed, len(faults), func(w *world) { w.runFaults(faults, w.injectFault) })
}

// inWorld calls play with a new world, in simulated time. faults is only used for logging.
func inWorld(t *testing.T, seed uint64, faults int, play func(w *world)) {
	parent := "/dev/shm"
	if _, err := os.Stat(parent); err != nil {
		parent = ""
	}
	dir, err := os.MkdirTemp(parent, "deucalion-simulation-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	t.Chdir(dir) // For rulePath.
	// On one thread, the order of goroutines depends less on the machine and its load.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	seedJitter(seed)
	defer explainFailure(t, seed)
	real := time.Now()
	var simulated time.Duration
	defer func() {
		if r := recover(); r != nil && !onlyTransfersLeaked() {
			panic(r)
		}
	}()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(simulationStart)) // A bubble starts in the year 2000.
		start := time.Now()
		level := slog.LevelError + 4
		if os.Getenv("DEUCALION_SIMULATION_LOG") != "" {
			level = slog.LevelInfo
		}
		w := &world{
			T: t, seed: seed, dir: dir, net: simnet.New(seed, 100*time.Microsecond, 300*time.Microsecond), leaders: map[uint64]string{},
			logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level})),
		}
		defer time.Sleep(time.Minute) // Let goroutines that briefly outlive their node finish.
		play(w)
		simulated = time.Since(start)
	})
	t.Logf("%d faults in %s of simulated time and %s of real time", faults, simulated.Round(time.Second), time.Since(real).Round(time.Second))
}

// onlyTransfersLeaked reports whether the only goroutines left in the bubble are those that Raft
// leaks when leadership is lost during a transfer (hashicorp/raft#696).
func onlyTransfersLeaked() bool {
	all := make([]byte, 16<<20)
	all = all[:runtime.Stack(all, true)]
	for one := range strings.SplitSeq(string(all), "\n\n") {
		if strings.Contains(one, "synctest bubble") && !strings.Contains(one, "leadershipTransfer(") && !strings.Contains(one, "raft.(*Raft).leaderLoop.func2") {
			return false
		}
	}
	return true
}

// rng returns an independent random source for item i of one part of the simulation, so that
// skipping a fault does not change the others.
func (w *world) rng(part, i int) *rand.Rand {
	return rand.New(rand.NewPCG(w.seed, uint64(part)<<32|uint64(i)))
}

func (w *world) addresses() (out []string) {
	for _, m := range w.machines {
		out = append(out, m.address())
	}
	return out
}

// peers returns the addresses that a node is started with: none for a single node.
func (w *world) peers() []string {
	if len(w.machines) == 1 {
		return nil
	}
	return w.addresses()
}

// runFaults calls inject for each of the faults while a cluster is under load, and checks all
// invariants.
func (w *world) runFaults(faults []int, inject func(i int)) {
	w.slowFaults = true
	x := &weather{w: w}
	defer x.serve()()
	defer w.startFleet(fleetJobs)()
	if os.Getenv(envOutages) != "" {
		w.startNodes(clusterSize(w.T))
	} else {
		w.startCluster()
	}
	defer w.stopAll()
	w.awaitHealthy()
	ctx, cancel := context.WithCancel(w.Context())
	var wait sync.WaitGroup
	defer wait.Wait()
	defer cancel()
	wait.Go(func() { w.watchLeaders(ctx) })
	wait.Go(func() { x.run(ctx, w.rng(3, 0)) })
	replicas := newHAPair(w)
	for i, name := range pairReplicas {
		wait.Go(func() { replicas.replica(ctx, name, w.rng(9, i)) })
	}
	l := startLoad(w, 6, 3)
	defer l.finish()
	for _, i := range faults {
		inject(i)
		if w.Failed() {
			return
		}
	}
	w.awaitProgress()
	w.awaitHealthy()
	l.finish()
	replicas.settle()
	cancel()
	wait.Wait()
	x.finish()
	final := w.compareNodes()
	registers := maps.Clone(final)
	maps.DeleteFunc(registers, func(key string, _ []sample) bool { return !strings.HasPrefix(key, `{__name__="register"`) })
	l.check(registers)
	x.checkAlerts()
	x.checkSeries(final)
	replicas.check(final[pairLabels().String()])
	w.Logf("%d terms with a leader", len(w.leaders))
}

// startCluster starts a cluster of three nodes.
func (w *world) startCluster() { w.startNodes(3) }

func (w *world) startNodes(nodes int) {
	if w.config == "" {
		w.writeConfig()
	}
	for i := range nodes {
		w.machines = append(w.machines, &machine{w: w, ip: fmt.Sprintf("10.0.0.%d", i+1), bootstrapExpect: nodes, formatLevel: w.firstLevel})
	}
	for _, m := range w.machines {
		w.nodeCount++
		m.id = fmt.Sprintf("n%d", w.nodeCount)
		m.dir = filepath.Join(w.dir, m.id+"-1")
		if err := os.Mkdir(m.dir, 0o755); err != nil {
			w.Fatal(err)
		}
		m.policy.Store(w.firstPolicy)
		m.start()
	}
}

// rulePath returns the path of the rule file. A hash of the path decides when in its interval a
// group is evaluated, so it must depend on the seed and not on the temporary directory.
func (w *world) rulePath() string { return fmt.Sprintf("rules-%d.yml", w.seed) }

func (w *world) writeConfig() {
	rules := w.rulePath()
	if err := os.WriteFile(rules, []byte(ruleFile), 0o644); err != nil {
		w.Fatal(err)
	}
	w.config = configuration(rules)
}

// stopAll heals the network and stops all nodes.
func (w *world) stopAll() {
	w.net.Cut(false)
	w.net.SetFirewall()
	w.net.SetLatency(nil)
	w.net.SetPacketLimit(0)
	w.background.Wait()
	for _, m := range w.machines {
		if m.running.Load() != nil {
			m.stop()
		}
	}
	w.killed.Wait()
}

// reports returns the latest reports that the running nodes have received from their peers, by the
// ID of the reporting node.
func (w *world) reports() map[string][]peers.Report {
	out := map[string][]peers.Report{}
	for _, m := range w.machines {
		_ = m.use(func(p *process) error {
			for id, r := range p.cluster.Roster.Reports() {
				out[id] = append(out[id], r)
			}
			return nil
		})
	}
	return out
}

// watchLeaders checks that no two nodes report to be the leader of the same term, until ctx is
// canceled.
func (w *world) watchLeaders(ctx context.Context) {
	for ; ctx.Err() == nil; pause(ctx, 200*time.Millisecond) {
		for id, reports := range w.reports() {
			for _, r := range reports {
				if !r.Leader {
					continue
				}
				if other, ok := w.leaders[r.Term]; ok && other != id {
					w.Errorf("term %d has two leaders, %s and %s", r.Term, other, id)
				}
				w.leaders[r.Term] = id
			}
		}
	}
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// awaitHealthy restarts stopped nodes, and waits until all nodes are ready and are voters.
func (w *world) awaitHealthy() {
	w.Helper()
	var problem string
	for start := time.Now(); time.Since(start) < recoveryTimeout; time.Sleep(100 * time.Millisecond) {
		w.restartStopped()
		if problem = w.healthProblem(); problem == "" {
			return
		}
	}
	w.Fatalf("%s after the last fault: %s", recoveryTimeout, problem)
}

// healthProblem describes the first unhealthy node, or returns "" if the cluster is healthy.
func (w *world) healthProblem() string {
	reports := w.reports()
	for _, m := range w.machines {
		err := m.use(func(p *process) error {
			if err := p.cluster.Ready(); err != nil {
				return err
			}
			if n := len(p.cluster.Roster.Servers()); n != len(w.machines) {
				return fmt.Errorf("the cluster has %d members", n)
			}
			if !slices.Contains(p.cluster.Roster.Voters(), m.id) || len(w.machines) > 1 && (len(reports[m.id]) == 0 || !reports[m.id][0].CanVote()) {
				return errors.New("it is not voting")
			}
			return nil
		})
		if err != nil {
			return fmt.Sprintf("%s is unhealthy: %v", m.id, err)
		}
	}
	return ""
}

// compareNodes checks that all nodes have the same data, and returns that data. Scraping continues
// during the check, so it retries until it has read all nodes at the same log index.
func (w *world) compareNodes() map[string][]sample {
	for start := time.Now(); time.Since(start) < recoveryTimeout; time.Sleep(time.Second) {
		var all []nodeDump
		for _, m := range w.machines {
			err := m.use(func(p *process) (err error) {
				ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
				defer cancel()
				if err := p.catchUp(ctx); err != nil {
					return err
				}
				if n := p.metric("deucalion_cluster_digest_mismatch"); n != 0 {
					w.Errorf("%s reports a digest mismatch", m.id)
				}
				r := nodeDump{id: m.id}
				r.index, _ = p.fsm.Applied()
				if r.data, err = p.dump(labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+")); err != nil {
					return err
				}
				if now, _ := p.fsm.Applied(); now != r.index {
					r.index = 0
				}
				all = append(all, r)
				return nil
			})
			if err != nil {
				w.Errorf("%s: %v", m.id, err)
				return nil
			}
		}
		first := all[0]
		if !slices.ContainsFunc(all, func(r nodeDump) bool { return r.index == 0 || r.index != first.index }) {
			for _, r := range all[1:] {
				if a, b := formatSamples(first.data), formatSamples(r.data); a != b {
					w.Errorf("the data of %s and %s differ at index %d: %s", first.id, r.id, r.index, difference(a, b))
				}
			}
			w.fleet.check(first.data)
			return first.data
		}
	}
	w.Errorf("the nodes could not be read at the same log index")
	return nil
}

// nodeDump is the data of a node at a log index. The index is 0 if it changed during the read.
type nodeDump struct {
	id    string
	index uint64
	data  map[string][]sample
}

// faultNear reports whether one of times is between from and to, or at most a minute before from.
func (w *world) faultNear(times []time.Time, from, to int64) bool {
	return slices.ContainsFunc(times, func(at time.Time) bool {
		return at.UnixMilli() <= to && at.Add(time.Minute).UnixMilli() >= from
	})
}

// difference returns an excerpt of a and of b around the first byte in which they differ.
func difference(a, b string) string {
	i := 0
	for i < min(len(a), len(b)) && a[i] == b[i] {
		i++
	}
	row := strings.LastIndex(a[:i], "\n") + 1
	around := func(s string) string {
		return s[row:min(row+80, i)] + " ... " + s[max(row, i-60):min(len(s), i+60)]
	}
	return fmt.Sprintf("%q and %q", around(a), around(b))
}

func formatSamples(all map[string][]sample) string {
	rows := make([]string, 0, len(all))
	for k, v := range all {
		rows = append(rows, fmt.Sprint(k, v))
	}
	slices.Sort(rows)
	return strings.Join(rows, "\n")
}
