// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"github.com/deucaliondb/deucalion/test/framework"
)

const (
	scripts    = "test/tools/scripts/"
	simulation = "test/simulation"
	// fleetScenarios and storageScenarios divide the simulation between two cores.
	fleetScenarios   = "TestFleet.*|TestGrayFailures|TestFiveNode.*"
	storageScenarios = "TestHistory|TestOwnership|TestRetention.*|TestBucket.*"
	// models matches the model-based tests of package fsm, which take the most time with many seeds.
	models = "TestTwin|TestTwinMarkers|TestTwinErasure"
	// dedupModel replays every seed that has ever failed, even in a short run.
	dedupModel = "test/hamodel"
	// containerLoad keeps two jobs with several clusters in containers from sharing two cores. The
	// summary shows much less for them, because it omits the CPU time of containers.
	containerLoad = 130
)

var (
	imageRoot   = []string{"make server", "make image-root"}
	faultServer = []framework.Program{framework.FaultServer}
)

// The gate runs these jobs too.
var (
	ui = job{
		name: "ui", command: []string{"npm", "--prefix=test/ui", "test"}, load: core,
		setup:     []string{"make server", "npm --prefix=test/ui ci --no-audit --no-fund"},
		mustPrint: []string{"# skipped 0", "# todo 0"},
	}
	raceFeatures = raceNodes(job{name: "race-features", packages: "test/e2e/race"})
	chart        = job{name: "chart", packages: "test/deploy/manifests", load: core}
	// This test runs the compiler, which would disturb timed tests.
	goInstall = job{name: "go-install", packages: "test/deploy/goinstall", load: alone}
)

// groups is what "make test-all" runs after "make lint". Each test needs a job here that is not
// short. Split a group that takes more than 20 minutes on two cores.
var groups = []group{
	{"test-unit", "unit tests and models", []job{
		{name: "unit", packages: "... -" + dedupModel, except: models, build: unitBuild, inMemory: true, parallel: 8, load: alone},
		{name: "twin", packages: "fsm", only: models, build: unitBuild, inMemory: true, seeded: true, runs: "10", load: core},
		{name: "tools", packages: "test/tools/onestep test/tools/typecheck", load: core},
		{name: "dedup-model", packages: dedupModel, build: unitBuild, inMemory: true, runs: "40", load: core},
		{name: "decisions", packages: "test/decisions", only: "TestExplore", build: unitBuild, seeded: true, runs: "1000", load: core},
		{
			name: "discovery", packages: "cmd/deucalion server", build: completeBuild, load: core,
			only: "TestKubernetesClientLogs|TestConfigWithEverything|TestMisspelledDiscoveryDoesNotBlameTheBuild",
		},
	}},
	{"test-simulation", "scenarios of a whole cluster in simulated time", []job{
		simulated("scenarios", "", "TestLives|TestOutages|TestRandomWalk.*|TestAgeing.*|TestOperations.*|TestOnCall|TestShippedAlerts|"+fleetScenarios+"|"+storageScenarios),
		simulated("fleet-scenarios", fleetScenarios, ""),
		simulated("storage-scenarios", storageScenarios, ""),
		simulated("lives", "TestLives|TestOutages", ""),
		{name: "oncall", packages: simulation, only: "TestOnCall", build: simulationBuild, seeded: true, runs: "10", load: core},
		simulated("shipped-alerts", "TestShippedAlerts", ""),
		simulated("walk", "TestRandomWalk", ""),
		simulated("walk-absences", "TestRandomWalkOfAbsences", ""),
		simulated("ageing", "TestAgeing|TestAgeingClock", ""),
		simulated("ageing-tiny", "TestAgeingTinyServer", ""),
		simulated("operations", "TestOperations.*", ""),
	}},
	{"test-e2e", "features on real nodes", []job{
		{name: "alerts", packages: "test/e2e/alerts", programs: serverWith(), duration: "5m", parallel: 4, load: 30},
		{name: "restart", packages: "test/e2e/restart", programs: serverWith(), parallel: 2, load: alone},
		{name: "pairs", packages: "test/e2e/pairs", programs: serverWith(framework.Stock), seeded: true, duration: "5m", env: []string{"DEUCALION_PAIRS_INTERVAL=2s"}, load: 60},
		{name: "history", packages: "test/e2e/history", programs: serverWith(framework.Stock, framework.Thanos), load: 50},
		{name: "rules", packages: "test/e2e/rules", programs: serverWith(), load: 40},
		{name: "config", packages: "test/e2e/config", programs: serverWith(), parallel: 3, load: 50},
		{name: "crashloop", packages: "test/e2e/crashloop", programs: faultServer, load: 40},
		{name: "admin", packages: "test/e2e/admin", programs: serverWith(), load: 50},
		{name: "runbook", packages: "test/e2e/runbook", programs: serverWith(framework.Stock, framework.Release(framework.LastRelease)), parallel: 5, load: core},
		{name: "scrape", packages: "test/e2e/scrape", programs: serverWith(), load: core},
	}},
	{"test-conformance", "comparisons with Prometheus, and its clients", []job{
		{name: "sidebyside", packages: "test/conformance/sidebyside", programs: serverWith(framework.Stock), duration: "10m", parallel: 4, load: 60},
		{name: "forwarding", packages: "test/conformance/parity", only: "TestForwarding", programs: serverWith(framework.Stock), parallel: 3, load: 80},
		{name: "scripted", packages: "test/conformance/parity", except: "TestForwarding", programs: serverWith(framework.Stock), load: 40},
		{name: "clients", packages: "test/conformance/clients", programs: serverWith(framework.OldClient, framework.VictoriaMetrics), load: core},
		{name: "collector", packages: "test/conformance/collector", programs: serverWith(framework.Stock, framework.Collector), load: 50},
		{name: "promql", packages: "test/conformance/promql", programs: serverWith(), load: core},
		{name: "differential", packages: "test/conformance/differential", inMemory: true, seeded: true, load: core},
	}},
	{"test-hapair", "the same faults for a cluster and for an HA pair of Prometheus servers", []job{
		{name: "hapair", packages: "test/conformance/hapair", programs: serverWith(framework.Stock), load: alone},
	}},
	{"test-faults", "network, clock and process faults", []job{
		{name: "faults", packages: "test/robustness/fault", only: "TestNamespaces", programs: serverWith(framework.FaultServer), seeded: true, duration: "10m", load: core},
		{name: "fault-scenarios", packages: "test/robustness/fault", except: "TestNamespaces", programs: serverWith(framework.FaultServer), runs: "20", load: core},
	}},
	{"test-robustness", "crashes, corruption, the order of syncs, and CPU quotas", []job{
		{name: "crash", packages: "test/robustness/crash", programs: faultServer, seeded: true, runs: "36", load: core},
		{name: "damage", packages: "test/robustness/damage", programs: serverWith(), load: core},
		{name: "syncorder", packages: "test/robustness/syncorder", programs: serverWith(), load: core},
		{name: "overload", packages: "test/robustness/overload", programs: serverWith(framework.Stock), load: alone},
	}},
	{"test-power", "power cuts and failing disks", []job{
		{name: "power", packages: "test/robustness/power", programs: serverWith(), seeded: true, runs: "1", parallel: 4, load: alone},
	}},
	{"test-disks", "low disks, and each way to free them", []job{
		{name: "disks", packages: "test/robustness/disks", programs: serverWith(), parallel: 6, load: alone},
	}},
	{"test-upgrade", "recorded data of all releases, and rolling upgrades", []job{
		{
			name: "upgrade", packages: "test/upgrade", parallel: 4, load: alone,
			programs: serverWith(framework.Release(framework.LastRelease)),
		},
	}},
	{"test-balancers", "the same clients and faults through HAProxy, nginx, Caddy, Traefik, a TCP balancer and DNS", []job{
		{name: "balancers", packages: "test/deploy/balancers", programs: serverWith(), load: core},
	}},
	{"test-deploy", "HAProxy, Compose, Helm, the Operator, shards and the release artifacts", []job{
		{name: "haproxy", packages: "test/deploy/haproxy", programs: serverWith(framework.VMAgent), load: 70},
		{name: "guides", packages: "test/deploy/guides", except: "TestPage.*|TestAlertsFire", programs: serverWith(), setup: imageRoot, load: 50},
		// promtool keeps a core busy for minutes, unlike the other guides.
		{name: "alert-rules", packages: "test/deploy/guides", only: "TestAlertsFire", programs: serverWith(), load: core},
		{name: "pages", packages: "test/deploy/guides", only: "TestPage.*", programs: serverWith(framework.VictoriaMetrics, framework.VMAgent), load: 50},
		{
			name: "compose", packages: "test/deploy/compose", parallel: 3, load: containerLoad,
			programs: []framework.Program{framework.Release(framework.LastRelease)},
			setup:    imageRoot, wrapper: scripts + "containers.sh",
		},
		{
			name: "install", packages: "test/deploy/install", load: containerLoad,
			setup: []string{scripts + "package.sh --build"}, wrapper: scripts + "package.sh",
		},
		{
			name: "artifacts", packages: "test/deploy/artifacts", load: 70,
			setup: []string{scripts + "artifacts.sh --build"}, wrapper: scripts + "artifacts.sh",
		},
		{name: "sharding", packages: "test/deploy/sharding", seeded: true, programs: serverWith(framework.Stock, framework.Thanos), load: core},
		chart,
		goInstall,
		{name: "operator", packages: "test/deploy/operator", load: core},
		{name: "release", packages: "deploy/release/...", load: alone},
	}},
	{"test-kubernetes", "Helm and Kustomize on a real Kubernetes", []job{{
		name: "kubernetes", packages: "test/deploy/kubernetes", wrapper: scripts + "kubernetes.sh", parallel: 5, load: alone,
		programs: []framework.Program{
			framework.Server.WithKubernetes(),
			framework.Release(framework.LastRelease).WithKubernetes(),
		},
	}}},
	{"test-ui", "the web UI in Chromium", []job{ui}},
	{"test-mutation", "each injected bug is detected by its assertion", []job{
		{name: "mutation", packages: "test/robustness/mutation", only: "TestInjectedBugs", load: alone},
	}},
	{"test-race", "real nodes with the race detector", []job{
		raceFeatures,
		raceNodes(job{name: "race-failover", packages: "test/robustness/fault", only: "TestFailover", runs: "10"}),
		raceNodes(job{name: "race-crash", packages: "test/robustness/crash", only: "TestCrashPoints", runs: "18"}),
	}},
	{"test-race-cluster", "unit tests of package cluster with the race detector", []job{
		// These tests are very slow with the race detector, and others cover the same code.
		raceUnit("race-cluster", "cluster", "TestCatchUp[FNRSW].*|TestImportTidied"),
	}},
	{"test-race-storage", "unit tests of fsm and storage with the race detector", []job{
		raceUnit("race-storage", "fsm/... storage/...", ""),
	}},
	{"test-race-server", "unit tests of cmd, server and monitor with the race detector", []job{
		raceUnit("race-server", "cmd/... server/...", ""),
		onOneThread(raceUnit("race-monitor", "monitor/...", "")),
	}},
	{"test-race-unit", "the other unit tests with the race detector", []job{
		raceUnit("race-unit", "... -cluster -fsm/... -storage/... -cmd/... -server/... -monitor/... -test/...", ""),
	}},
	{"test-memory", "loads that fit into 200 and 600 MiB, beside Prometheus", []job{memory("memory", "200,600", "85")}},
	{"test-memory-overload", "loads that exceed 200 and 600 MiB", []job{memory("memory-overload", "200,600", "200")}},
}

const exploreEnv = "DEUCALION_EXPLORE=1"

// exploration returns the groups of "make explore".
func exploration() []group {
	plan := mapJobs(groups, func(j job) (job, bool) { return j, j.seeded })
	plan = append(plan, group{"explore", "loads for 2 GiB, bootstrap under kills, and the fuzzers", []job{
		memory("memory-large", "2048", "85"),
		memory("memory-large-overload", "2048", "200"),
		{name: "recovery", packages: "cluster", only: "TestRecoveryFormingUnderKills", build: unitBuild, load: alone},
		{name: "fuzz", command: []string{scripts + "fuzz.sh"}, load: alone},
	}})
	return mapJobs(plan, func(j job) (job, bool) {
		j.env = append([]string{exploreEnv}, j.env...)
		return j, true
	})
}

func serverWith(others ...framework.Program) []framework.Program {
	return append([]framework.Program{framework.Server}, others...)
}

func simulated(name, only, except string) job {
	return job{
		name: name, packages: simulation, only: only, except: except, build: simulationBuild,
		seeded: true, env: []string{"GOMAXPROCS=1"}, load: core,
	}
}

func raceNodes(j job) job {
	j.programs, j.env, j.load = []framework.Program{framework.RaceServer}, []string{"DEUCALION_RACE=1"}, core
	return j
}

// raceUnit repeats unit tests with the race detector. Their long forms only add rounds, and run in
// test-unit.
func raceUnit(name, packages, except string) job {
	return job{name: name, packages: packages, except: except, short: true, build: raceBuild, inMemory: true, parallel: 3, load: alone}
}

// onOneThread avoids a crash of the race detector in Go 1.26. All timers of a synctest bubble share
// one of its contexts, which gets corrupted if two threads run timers at once. Other jobs keep their
// threads, because parallel code derives its number of goroutines from GOMAXPROCS.
func onOneThread(j job) job {
	j.env = append(j.env, "GOMAXPROCS=1")
	return j
}

func memory(name, caps, levels string) job {
	return job{
		name: name, packages: "test/robustness/memory", programs: serverWith(framework.Stock), load: alone,
		env: []string{"DEUCALION_MEMORY_CAPS=" + caps, "DEUCALION_MEMORY_LEVELS=" + levels},
	}
}
