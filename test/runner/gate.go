// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"slices"

	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// gate is what .ci/run runs for every commit. docs/contributing/testing.md has its times.
var gate = slices.Concat(lint, quick, []group{smoke})

// The cheapest checks come first, and the first failure ends the run.
var lint = []group{
	{"lint", "formatting, docs, linters and licenses", []job{
		linter("format", core),
		linter("onestep", core),
		linter("shell", core),
		linter("lua", core),
		linter("actions", core),
		{name: "docs", packages: "test/repo/... test/runner", build: unitBuild, load: core},
		linter("calls", core),
		linter("web", core),
		linter("go", alone),
		linter("modules", core),
		linter("macos", core),
		{name: "licenses", command: []string{"go", "run", "-C", "deploy/release", "./checklicenses"}, load: core},
	}},
	{"lint", "released flags, routes, metrics, alerts and JSON fields, and their reference pages", []job{
		{name: "surface", packages: "test/upgrade", only: "TestSurface", programs: serverWith(), load: core},
		{name: "reference", packages: "cmd/deucalion", only: "Test.*Reference", build: unitBuild, inMemory: true, load: core},
	}},
}

func linter(name string, load int) job {
	return job{name: name, command: []string{scripts + "lint.sh", name}, load: load}
}

// quick must pass without root, and with nothing installed but Go.
var quick = []group{
	{quickTarget, "the admin calls, a failover, the models, and queries against Prometheus's engine", []job{
		{name: "admin", packages: "test/e2e/admin", programs: serverWith(), load: core},
		{name: "failover", packages: "test/robustness/fault", only: "TestFailover", programs: serverWith(), load: core},
		{name: "twin", packages: "fsm", only: models, short: true, build: unitBuild, inMemory: true, load: core},
		{name: "dedup-model", packages: dedupModel, except: knownDeviations, short: true, build: unitBuild, inMemory: true, env: oneSeed, load: core},
		{name: "differential", packages: "test/conformance/differential", inMemory: true, env: oneSeed, load: core},
	}},
	// Each of these jobs can use all cores, but often waits. The two with inputs start hundreds of nodes,
	// which use the storage only through the state machine. Go would repeat them after any change in it.
	{quickTarget, "short unit tests", []job{
		shortUnit("unit", "... -cluster -cmd/deucalion/... -monitor/remote -monitor/scrape -test/repo/... -test/runner -"+dedupModel).without(models),
		shortUnit("unit-commands", "cmd/deucalion/...").withInputs(
			startInputs + "api/ cluster/ history/ internal/ monitor/ deploy/ docs/how-to/compose.md docs/reference/commands.md"),
		shortUnit("unit-cluster", "cluster monitor/remote monitor/scrape").withInputs("fsm/ internal/ monitor/"),
	}},
}

const quickTarget = "test"

func shortUnit(name, packages string) job {
	return job{name: name, packages: packages, short: true, build: unitBuild, inMemory: true, parallel: 8, load: core}
}

// oneSeed shortens a randomized test that would replay every seed that has ever failed. A job with
// inputs replays the others.
var oneSeed = []string{testseed.Env + "=2"}

const knownDeviations = "TestHAKnownDeviations"

// The inputs that several jobs have in common.
const (
	// startInputs decide how a node starts and stops, and which flags it has.
	startInputs = "cmd/deucalion/ history/client/ server/ "
	// diskInputs decide what a node writes to its disk, and when.
	diskInputs = "internal/durable/ internal/fileutil/ storage/ fsm/ cluster/raftlog/ cluster/snapshotstore/ cluster/maintenance/ "
)

// smoke runs the jobs without inputs for every change. They need only the minimal server.
var smoke = group{"test-smoke", "a short case of each kind of suite; omits those whose inputs have not changed, unless ALL=1", []job{
	{
		name: "compose", packages: "test/deploy/compose", only: "TestContainerFaults", short: true,
		setup: imageRoot, wrapper: scripts + "containers.sh", load: 40,
		inputs: startInputs + "deploy/compose/ deploy/docker/ deploy/prometheus/ deploy/release/",
	},
	{
		name: "test-cluster", packages: "test/deploy/compose", only: "TestClusterForTests", short: true,
		setup: imageRoot, wrapper: scripts + "containers.sh", load: 60,
		inputs: startInputs + "deploy/compose/ deploy/docker/ deploy/release/ docs/how-to/compose.md",
	},
	{
		name: "partitions", packages: "test/robustness/fault", only: "TestPartitions", programs: serverWith(), load: 40,
		inputs: "cluster/ api/readgate/ api/unready.go monitor/island/",
	},
	{
		name: "balancers", packages: "test/deploy/balancers", only: "TestFaults|TestQuorumLoss|TestRetries|Test.*IsNoSuccess", short: true,
		programs: serverWith(), load: 40,
		inputs: startInputs + "api/web/ api/readgate/ api/unready.go cluster/ready.go " +
			"deploy/caddy/ deploy/compose/ deploy/traefik/ docs/how-to/load-balancers.md",
	},
	{
		name: "recorded-data", packages: "test/upgrade", programs: serverWith(), load: 60,
		except: ".*RollingUpgrade|TestUpgradeWith.*|.*OfEarlierVersion|TestUndoUpgrade.*|TestRollingRestartOnOldestData|TestSurface",
	},
	{
		name: "upgrade", packages: "test/upgrade", only: "TestRollingUpgrade", short: true,
		programs: serverWith(framework.Release(framework.LastRelease)), load: 60,
		inputs: "storage/ fsm/ cluster/ monitor/ server/",
	},
	{
		name: "sidebyside", packages: "test/conformance/sidebyside", only: ".*SideBySide", except: "TestRestartsSideBySide",
		programs: serverWith(framework.Stock), load: 20,
		inputs: startInputs + "api/ query/ monitor/ internal/cpu/",
	},
	{name: "power", packages: "test/robustness/power", only: "TestPower", short: true, programs: serverWith(), load: 60, inputs: diskInputs + "cluster/"},
	{
		name: "disks", packages: "test/robustness/disks", short: true, programs: serverWith(), parallel: 4, load: 60,
		inputs: diskInputs + "cluster/disk/ cluster/health/ monitor/island/ deploy/compose/haproxy.cfg",
	},
	{name: "erase", packages: "test/e2e/runbook", only: "TestErase.*", programs: serverWith(), load: 40, inputs: diskInputs + "history/ docs/how-to/samples.md"},
	{name: "syncorder", packages: "test/robustness/syncorder", programs: serverWith(), load: 60, inputs: diskInputs + "cluster/ history/ monitor/island/"},
	{
		name: "guides", packages: "test/deploy/guides", programs: serverWith(), load: 30,
		except: "TestAlertsFire|TestPage.*|TestPrometheusOperator",
		inputs: startInputs + "deploy/ docs/ README.md",
	},
	ui.withInputs("ui/ test/ui/ deploy/compose/haproxy.cfg api/openapi.yaml"),
	raceFeatures.withInputs("cluster/ monitor/ history/ server/"),
	{
		name: "simulation", packages: simulation, short: true, build: simulationBuild, load: core,
		only: "TestJitterFollowsSeed|TestMixedFaults|TestLowDisks|TestPatienceWithSilentLeader|TestOverloadKeepsTheLeader|" +
			"TestTombstones|TestMigration.*|TestKeptFiles.*|TestDeleteDuringImport|TestBlocksAddedToRunningNode|" +
			"TestFleetFollowsLeader|TestOnCall|TestForwarding",
	},
	{name: "simulated-bucket", packages: simulation, only: "TestBucket.*", short: true, build: simulationBuild, load: core},
	{
		name: "simulated-monitoring", packages: simulation, short: true, build: simulationBuild, load: core,
		only: "TestStall.*|TestColdStart.*|TestShippedAlerts|TestLateEvaluationsIgnoreLaterScrapes|TestFleetOutageOfRack|" +
			"TestRolloutEndsTargetsWhileVoterIsDown|TestGrowthWithoutFilesKeepsAlerting|TestSmallSiteRejoins|" +
			"TestRemoteWriteFindsTheNodeThatIsAccepted|TestForwardingAtMaxShards|TestEndpointGetsTheOutage|" +
			"TestIslandIsDownDuringDelete|TestQueriesWarnOfAbsentIsland",
		inputs: "cluster/ fsm/ internal/ monitor/ server/ deploy/prometheus/",
	},
	{name: "walk", packages: simulation, only: "TestRandomWalk.*", short: true, build: simulationBuild, load: core},
	{name: "operations", packages: simulation, only: "TestOperations.*", short: true, build: simulationBuild, load: core},
	{name: "differential-seeds", packages: "test/conformance/differential", only: "TestRandomQueries", inMemory: true, load: core, inputs: "query/"},
	{name: "dedup-seeds", packages: dedupModel, short: true, build: unitBuild, inMemory: true, load: core, inputs: "fsm/"},
	chart.withInputs("cmd/deucalion/ deploy/ docs/how-to/kubernetes.md docs/reference/helm-values.md"),
	goInstall.withInputs("cmd/deucalion/ ui/embed"),
	{
		name: "race-unit", packages: "fsm storage storage/memtable", only: ".*Races.*|.*Concurrent.*",
		build: raceBuild, inMemory: true, load: core, inputs: "fsm/ storage/ internal/",
	},
}}

func (j job) withInputs(inputs string) job {
	j.inputs = inputs
	return j
}

func (j job) without(tests string) job {
	j.except = tests
	return j
}
