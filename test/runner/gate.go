// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"slices"

	"github.com/deucaliondb/deucalion/test/framework"
)

// gate is what .ci/run runs for every commit. Its budget is 25 minutes on two cores.
var gate = slices.Concat(lint, []group{quick, smoke})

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
	{"lint", "released flags, routes, metrics, alerts and JSON fields", []job{
		{name: "surface", packages: "test/upgrade", only: "TestSurface", programs: serverWith(), load: core},
	}},
}

func linter(name string, load int) job {
	return job{name: name, command: []string{scripts + "lint.sh", name}, load: load}
}

// quick must pass without root, and with nothing installed but Go.
var quick = group{"test", "short unit tests, a failover and the admin calls", []job{
	{name: "admin", packages: "test/e2e/admin", programs: serverWith(), load: core},
	{name: "failover", packages: "test/robustness/fault", only: "TestFailover", programs: serverWith(), load: core},
	{name: "unit", packages: "... -" + dedupModel, except: models, short: true, build: unitBuild, inMemory: true, parallel: 8, load: alone},
}}

var smoke = group{"test-smoke", "a short case of each kind of suite", []job{
	{
		name: "compose", packages: "test/deploy/compose", only: "TestContainerFaults", short: true,
		setup: imageRoot, wrapper: scripts + "containers.sh", load: 40,
	},
	{
		name: "test-cluster", packages: "test/deploy/compose", only: "TestClusterForTests", short: true,
		setup: imageRoot, wrapper: scripts + "containers.sh", load: 60,
	},
	{name: "partitions", packages: "test/robustness/fault", only: "TestPartitions", programs: serverWith(), load: 40},
	{name: "balancers", packages: "test/deploy/balancers", only: "TestFaults|TestQuorumLoss|TestRetries|Test.*IsNoSuccess", short: true, programs: serverWith(), load: 40},
	{
		name: "upgrade", packages: "test/upgrade", only: "TestRollingUpgrade", short: true,
		programs: serverWith(framework.Release(framework.LastRelease)), load: 60,
	},
	{
		name: "sidebyside", packages: "test/conformance/sidebyside", only: ".*SideBySide", except: "TestRestartsSideBySide",
		programs: serverWith(framework.Stock), load: 20,
	},
	{name: "power", packages: "test/robustness/power", only: "TestPower", short: true, programs: serverWith(), load: 60},
	{name: "disks", packages: "test/robustness/disks", short: true, programs: serverWith(), parallel: 4, load: 60},
	{
		name: "recorded-data", packages: "test/upgrade", programs: serverWith(), load: 60,
		except: ".*RollingUpgrade|TestUpgradeWith.*|.*OfEarlierVersion|TestUndoUpgrade.*|TestRollingRestartOnOldestData|TestSurface",
	},
	{name: "erase", packages: "test/e2e/runbook", only: "TestErase.*", programs: serverWith(), load: 40},
	{name: "syncorder", packages: "test/robustness/syncorder", programs: serverWith(), load: 60},
	{
		name: "guides", packages: "test/deploy/guides", programs: serverWith(), load: 30,
		except: "TestAlertsFire|TestPage.*|TestPrometheusOperator",
	},
	ui,
	raceFeatures,
	{
		name: "simulation", packages: simulation, short: true, build: simulationBuild, load: core,
		only: "TestJitterFollowsSeed|TestMixedFaults|TestFleetFollowsLeader|TestLowDisks|TestStall.*|TestPatienceWithSilentLeader|TestBucket.*|" +
			"TestRolloutEndsTargetsWhileVoterIsDown|TestGrowthWithoutFilesKeepsAlerting|TestRemoteWriteFindsTheNodeThatIsAccepted|" +
			"TestTombstones|TestMigration.*|TestOnCall|TestForwarding|TestForwardingAtMaxShards|TestEndpointGetsTheOutage|" +
			"TestShippedAlerts|TestLateEvaluationsIgnoreLaterScrapes|" +
			"TestKeptFiles.*|TestDeleteDuringImport|TestBlocksAddedToRunningNode|TestIslandIsDownDuringDelete|" +
			"TestSmallSiteRejoins|TestColdStart.*|TestOverloadKeepsTheLeader|TestQueriesWarnOfAbsentIsland|TestFleetOutageOfRack",
	},
	{name: "twin", packages: "fsm", only: models, short: true, build: unitBuild, inMemory: true, load: core},
	{name: "dedup-model", packages: dedupModel, short: true, build: unitBuild, inMemory: true, load: core},
	{name: "walk", packages: simulation, only: "TestRandomWalk.*", short: true, build: simulationBuild, load: core},
	{name: "operations", packages: simulation, only: "TestOperations.*", short: true, build: simulationBuild, load: core},
	chart,
	goInstall,
	{
		name: "race-unit", packages: "fsm storage storage/memtable", only: ".*Races.*|.*Concurrent.*",
		build: raceBuild, inMemory: true, load: alone,
	},
}}
