// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

const (
	// envGray is a regular expression that selects phases by name, such as "fsync on the leader".
	envGray = "DEUCALION_SIMULATION_GRAY"
	// grayRunCost is how many ordinary runs take as long as one run of all phases.
	grayRunCost = 4

	grayFaultTime = 2 * time.Minute  // how long a fault lasts
	grayCalmTime  = 30 * time.Second // how long the cluster is watched after it has recovered
)

// TestGrayFailures breaks one node at a time in ways that leave it running. While a quorum is
// healthy, every target must keep getting samples, every alert must be delivered, and leadership
// must not flap.
func TestGrayFailures(t *testing.T) {
	selection := os.Getenv(envGray)
	for seed := range seedsForLongRuns(t, grayRunCost) {
		plan := planPhases(t, seed, selection)
		inWorld(t, seed, len(plan), func(w *world) { w.runGray(plan) })
	}
}

// plannedPhase is a fault and the nodes that will have it.
type plannedPhase struct {
	grayFault
	scope scope
	id    int // the same in all runs, so that skipping a phase does not change the others
}

func (p plannedPhase) String() string { return p.name + string(p.scope) }

// planPhases returns the selected phases in the order of seed.
func planPhases(t *testing.T, seed uint64, selection string) []plannedPhase {
	t.Helper()
	pattern, err := regexp.Compile(selection)
	require.NoError(t, err, envGray)
	plan := []plannedPhase{{grayFault: noFault, scope: onCluster}}
	for _, f := range grayFaults {
		for _, s := range f.scopes {
			plan = append(plan, plannedPhase{f, s, len(plan)})
		}
	}
	faults := plan[1:] // noFault stays first, because probes may continue for a while after a fault.
	rand.New(rand.NewPCG(seed, 0)).Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
	plan = slices.DeleteFunc(plan, func(p plannedPhase) bool { return !pattern.MatchString(p.String()) })
	require.NotEmpty(t, plan, "%s matches no phase", envGray)
	return plan
}

// grayRun is the state of one run of TestGrayFailures.
type grayRun struct {
	*world
	services *services
	rules    string // the rule file of a healthy node
	setups   map[*machine]*nodeSetup

	mu        sync.Mutex // protects elections
	elections []election
}

// nodeSetup holds the parts of the configuration that can differ between nodes.
type nodeSetup struct {
	rules                    string
	missingCA, noRemoteWrite bool
}

// noTargetsFile and noAlertmanagersFile return the files that empty the discovery of m.
func noTargetsFile(m *machine) string { return filepath.Join(m.configDir(), "no-targets") }

func noAlertmanagersFile(m *machine) string { return filepath.Join(m.configDir(), "no-alertmanagers") }

// election records that a node became the leader.
type election struct {
	at     time.Time
	leader *machine
}

func (w *world) runGray(plan []plannedPhase) {
	w.withGrayCluster(grayCluster{clusterSize(w.T), scrapeInterval, grayRules}, func(g *grayRun) {
		time.Sleep(2 * time.Minute) // Wait until the alerts fire.
		for _, planned := range plan {
			g.runPhase(planned)
			if g.Failed() {
				return // Keep the failure at the end of the log.
			}
		}
	})
}

// grayCluster describes the cluster of a grayRun.
type grayCluster struct {
	nodes    int
	interval time.Duration // of scrapes and rules
	rules    string
}

// withGrayCluster calls play with a healthy cluster and its services, and then compares the nodes.
func (w *world) withGrayCluster(c grayCluster, play func(*grayRun)) {
	g := &grayRun{world: w, rules: c.rules, setups: map[*machine]*nodeSetup{}}
	var stopServices func()
	g.services, stopServices = startServices(w)
	defer stopServices()
	// Dead targets move from time to time, which the scenarios would count.
	defer w.startFleet(slices.DeleteFunc(slices.Clone(fleetJobs), func(j fleetJob) bool { return j.dead }))()
	w.bucket = newFlakyBucket(w.rng(5, 0))
	w.config, w.editConfig = grayConfig(g.rulePath(), c.interval), g.applySetup
	w.startNodes(c.nodes)
	defer w.stopAll()
	w.awaitHealthy()
	ctx, cancel := context.WithCancel(w.Context())
	var wait sync.WaitGroup
	defer wait.Wait()
	defer cancel()
	wait.Go(func() { g.recordElections(ctx) })
	w.fleet.expect(arbitrary)
	play(g)
	w.compareNodes()
}

// applySetup adapts the configuration c to the node of m. All nodes use the same path for their
// rules, which works because they read the file only while they apply a configuration.
func (g *grayRun) applySetup(m *machine, c *config.Config) {
	if g.setups[m] == nil {
		g.setups[m] = &nodeSetup{rules: g.rules}
	}
	s := g.setups[m]
	require.NoError(g, os.WriteFile(g.rulePath(), []byte(s.rules), 0o644))
	if s.noRemoteWrite {
		c.RemoteWriteConfigs = nil
	}
	caFile := filepath.Join(m.configDir(), "ca.pem")
	if s.missingCA {
		require.NoError(g, os.RemoveAll(caFile))
	} else {
		require.NoError(g, os.WriteFile(caFile, g.newCertificate(), 0o644))
	}
}

// newCertificate returns a certificate in PEM format. It verifies nothing, because no target uses TLS.
func (g *grayRun) newCertificate() []byte {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	der, err := x509.CreateCertificate(nil, template, template, key.Public(), key)
	require.NoError(g, err)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

// reloadRules replaces the rule file of m and reloads its configuration.
func (g *grayRun) reloadRules(m *machine, rules string) {
	g.setups[m].rules = rules
	g.reload(m)
}

func (g *grayRun) reload(m *machine) {
	require.NoError(g, m.use((*process).loadConfig), "reload on %s", m.id)
}

// recordElections appends to g.elections until ctx is canceled.
func (g *grayRun) recordElections(ctx context.Context) {
	leading := map[*machine]bool{}
	for ; ctx.Err() == nil; pause(ctx, 100*time.Millisecond) {
		for _, m := range g.machines {
			p := m.running.Load()
			leads := p != nil && p.cluster.Roster.IsLeader()
			if leads && !leading[m] {
				g.mu.Lock()
				g.elections = append(g.elections, election{time.Now(), m})
				g.mu.Unlock()
			}
			leading[m] = leads
		}
	}
}

// phase is one fault from its injection until the cluster has calmed down after the repair.
type phase struct {
	*grayRun
	plannedPhase
	rng *rand.Rand

	leader          *machine // the leader before the fault
	faulty, healthy []*machine
	nodes           string // the affected nodes, for failure messages
	firewall        []simnet.Flow
	maxTransfers    int

	start, repaired, end time.Time
}

// runPhase injects a fault, repairs it, and checks the invariants for the whole time.
func (g *grayRun) runPhase(planned plannedPhase) {
	p := &phase{grayRun: g, plannedPhase: planned, rng: g.world.rng(10, planned.id)}
	sleepUpTo(p.rng, scrapeInterval)
	p.chooseNodes()
	moves := p.targetMoves()
	p.start = time.Now()
	g.Logf("%s%s%s (%s), leader %s", p.start.Format(time.TimeOnly), faultMark, planned, p.nodes, p.leader.id)
	for _, m := range p.faulty {
		p.inject(p, m)
	}
	if p.scope == onCluster {
		p.inject(p, nil)
	}
	time.Sleep(time.Until(p.recovered()))
	p.checkHandover()
	p.checkAvailability(p.start.Add(grayFaultTime))
	p.checkDegraded()
	p.repaired = time.Now()
	p.repair()
	p.declareToFleet()
	p.awaitProgress()
	p.awaitNotDegraded()
	time.Sleep(grayCalmTime)
	p.end = time.Now()
	time.Sleep(time.Second) // A scrape that began just before the end must commit before the checks.
	g.awaitHealthy()

	p.checkElections()
	p.checkStoredSamples()
	p.checkNotifications()
	if p.scope == onAll && p.blocks != scrapeTargets || p.scope == onCluster {
		if n := p.targetMoves() - moves; n != 0 {
			p.failf("targets moved %v times, although no node is better off than another", n)
		}
	}
}

func (p *phase) declareToFleet() {
	switch {
	case p.faultFree():
		p.fleet.expected = nil
	case len(p.faulty) == 1 && !p.network:
		p.fleet.declare(p.start, singleFault, p.faulty[0])
	case p.scope == onAll && p.blocks == alertmanager:
		p.fleet.declare(p.start, arbitrary, nil)
	default:
		p.fleet.declare(p.start, singleFault, nil)
	}
}

// chooseNodes divides the machines into faulty and healthy ones. The leader comes last among the
// healthy ones.
func (p *phase) chooseNodes() {
	s := &injection{w: p.world, rng: p.rng}
	s.findLeader()
	p.leader = s.leader
	switch p.scope {
	case onLeader:
		p.faulty, p.healthy, p.maxTransfers = []*machine{s.leader}, s.followers, 1
	case onFollower:
		p.faulty, p.healthy = s.followers[:1], slices.Concat(s.followers[1:], []*machine{s.leader})
	case onAll:
		p.faulty = p.machines
	case onCluster:
		p.healthy = p.machines
	}
	p.nodes = "all nodes"
	if len(p.faulty) == 1 {
		p.nodes = "node " + p.faulty[0].id
	}
}

// repair undoes every gray fault.
func (g *grayRun) repair() {
	g.world.repair()
	g.net.SetFirewall()
	g.services.restoreCredentials()
	for _, m := range g.machines {
		s := g.setups[m]
		m.running.Load().bucketDenied.Store(false)
		require.NoError(g, os.RemoveAll(noTargetsFile(m)))
		require.NoError(g, os.RemoveAll(noAlertmanagersFile(m)))
		if s.missingCA || s.noRemoteWrite || s.rules != g.rules {
			s.missingCA, s.noRemoteWrite = false, false
			g.reloadRules(m, g.rules)
		}
	}
}
