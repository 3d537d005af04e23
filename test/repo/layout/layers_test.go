// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package layout_test

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A tier is a top-level folder, with its packages ordered in layers from the bottom up. Each layer
// is a space-separated list of package paths or patterns for path.Match. A package may only import
// packages of lower layers, so packages in the same layer are independent of each other.
type tier struct {
	// level orders the tiers. A package may import any package of a tier with a lower level, and
	// none of another tier with the same level.
	level  int
	layers []string
}

// tiers must list every package outside test/.
var tiers = []tier{
	{0, []string{
		"internal/util/mapped internal/util/progress internal/util/redact internal/util/textfile internal/util/tick",
		"internal/testkit/* internal/util/*",
		"internal/query/blockfile",
		"internal/query/blockread internal/query/fastpath internal/query/rankmerge internal/query/selectopts internal/query/warn",
		"internal/coordination/attribute internal/coordination/beat internal/lifecycle/diskbudget internal/lifecycle/expiry internal/config/defaults internal/config/inherit internal/coordination/kv internal/prompatch",
		"internal/config/bundle internal/config/nodefiles internal/config/rollout internal/deny internal/lifecycle/backupschedule internal/lifecycle/compaction internal/lifecycle/dryrun internal/lifecycle/usersnapshot internal/coordination/health internal/coordination/restart internal/stats/querystats internal/rules/rulegroups",
		"internal/access internal/query/replicas internal/query/samplecount internal/query/scheduler internal/query/syntax",
		"internal/query/admission internal/query/stream",
		"internal/rules/backfill internal/stats/cardinality internal/query/resultcache",
		"internal/query/planner internal/rules/rulestore internal/stats/usage",
	}},
	{0, []string{"ui"}},
	{1, []string{"storage/plan storage/view", "storage/mem", "storage/blocks", "storage", "storage/samplefile"}},
	{2, []string{
		"fsm/entry fsm/pairs fsm/refusals",
		"fsm/snapshot",
		"fsm/internal/*",
		"fsm/digest fsm/exemplars fsm/table",
		"fsm",
	}},
	{3, []string{
		// The building blocks of cluster.Node.
		"cluster/flow cluster/internal/fitness cluster/raftlog cluster/statefulset cluster/wire",
		"cluster/files cluster/gossip cluster/identity cluster/peers",
		"cluster/diskspace cluster/recovery",
		"cluster/internal/clone cluster/internal/disk/* cluster/internal/levelhold cluster/internal/metric cluster/internal/settingsvote",
		"cluster/snapshots",
		"cluster/machine cluster/raftnet",
		// The components of cluster.Node.
		"cluster/internal/raftnode",
		"cluster/internal/request",
		"cluster/internal/failover cluster/internal/settings cluster/internal/upkeep",
		"cluster/internal/membership",
		"cluster",
		// The features that run on top of it.
		"cluster/capacity cluster/digest cluster/imports cluster/retention cluster/suspects",
		"cluster/survivor",
	}},
	{4, []string{
		"monitor/internal/writers",
		"monitor/appender monitor/internal/* monitor/remotestore",
		"monitor/scraper",
		"monitor/ruler",
		"monitor/island",
	}},
	{4, []string{
		"history/adopt history/bucket/internal/* history/catalog history/pages",
		"history/bucket history/client",
		"history/cold",
		"history/ship",
		"history/backup",
	}},
	{5, []string{"api/adminpb api/internal/leaderwatch api/internal/*pb api/storepb", "api/federate api/internal/* api/remotewrite", "api"}},
	{6, []string{
		"server/internal/balancers server/internal/configcheck server/internal/configpush server/internal/httpserver server/internal/keysecret server/internal/retentionpreview",
		"server/internal/node",
		"server server/internal/simulation",
	}},
	{7, []string{
		"cmd/deucalion/internal/argfile cmd/deucalion/internal/clusterdir cmd/deucalion/internal/connect cmd/deucalion/internal/display cmd/deucalion/internal/lowdisk cmd/deucalion/internal/pushlog cmd/deucalion/internal/remote cmd/deucalion/internal/rolling cmd/deucalion/internal/ruledir cmd/deucalion/internal/volumeowner",
		"cmd/deucalion/internal/apply cmd/deucalion/internal/cli",
		"cmd/deucalion/internal/ctl",
		"cmd/*",
	}},
}

// locate returns the tier and the layer of a package, or nil if it is not listed.
func locate(pkg string) (*tier, int) {
	for i, t := range tiers {
		for layer, patterns := range t.layers {
			for pattern := range strings.FieldsSeq(patterns) {
				if ok, _ := path.Match(pattern, pkg); ok {
					return &tiers[i], layer
				}
			}
		}
	}
	return nil, 0
}

// checkImport returns an error if package from may not import package to. Tests may import any
// package of their own tier, because they often exercise a package together with its users.
func checkImport(from, to string, inTest bool) error {
	// deucalion-bench is the command line of the load generator that the tests also use.
	if strings.HasPrefix(from, "test/") || from == "cmd/deucalion-bench" && to == "test/bench/cli" {
		return nil
	}
	fromTier, fromLayer := locate(from)
	toTier, toLayer := locate(to)
	switch {
	case fromTier == nil:
		return fmt.Errorf("package %s is not listed in tiers", from)
	case toTier == nil:
		return fmt.Errorf("%s imports %s, which is test code or is not listed in tiers", from, to)
	case toTier.level < fromTier.level, toTier == fromTier && (inTest || toLayer < fromLayer):
		return nil
	}
	return fmt.Errorf("%s imports %s, which is not in a lower layer", from, to)
}

// TestTiersAreFolders makes the order of the tiers an order of the top-level folders, so that the
// imports between two folders point one way.
func TestTiersAreFolders(t *testing.T) {
	tierOf := map[string]int{}
	for i, tier := range tiers {
		folders := map[string]bool{}
		for pattern := range strings.FieldsSeq(strings.Join(tier.layers, " ")) {
			folder, _, _ := strings.Cut(pattern, "/")
			if other, ok := tierOf[folder]; ok && other != i {
				t.Errorf("%s is not in the same tier as the rest of %s/", pattern, folder)
			}
			tierOf[folder], folders[folder] = i, true
		}
		require.Len(t, folders, 1, "a tier must hold one top-level folder")
	}
}

func TestImportDirection(t *testing.T) {
	for _, p := range packages(t) {
		if tier, _ := locate(p.path()); tier == nil && !strings.HasPrefix(p.path(), "test/") {
			t.Errorf("package %s is not listed in tiers", p.path())
			continue
		}
		for _, imported := range slices.Concat(p.Imports, p.TestImports, p.XTestImports) {
			if to, ok := strings.CutPrefix(imported, module+"/"); ok {
				if err := checkImport(p.path(), to, !slices.Contains(p.Imports, imported)); err != nil {
					t.Error(err)
				}
			}
		}
	}
}

func TestCheckImport(t *testing.T) {
	for _, c := range []struct {
		from, to        string
		inTest, allowed bool
	}{
		{from: "api", to: "cluster", allowed: true},
		{from: "cluster", to: "cluster/wire", allowed: true},
		{from: "cluster/imports", to: "cluster", allowed: true},
		{from: "cluster/wire", to: "cluster"},
		{from: "cluster/internal/request", to: "cluster/internal/settings"},
		{from: "cluster/internal/failover", to: "cluster/internal/upkeep"},
		{from: "cluster/wire", to: "cluster", inTest: true, allowed: true},
		{from: "cluster/capacity", to: "cluster/digest"},
		{from: "history/ship", to: "monitor/appender"},
		{from: "history/ship", to: "monitor/appender", inTest: true},
		{from: "storage", to: "fsm"},
		{from: "storage", to: "server/internal/node"},
		{from: "internal/rules/rulestore", to: "fsm"},
		{from: "internal/rules/rulestore", to: "fsm", inTest: true},
		{from: "cmd/deucalion-bench", to: "test/bench/cli", allowed: true},
		{from: "cmd/deucalion", to: "test/framework/harness"},
		{from: "test/robustness/fault", to: "storage", allowed: true},
		{from: "cluster/unlisted", to: "storage"},
	} {
		err := checkImport(c.from, c.to, c.inTest)
		require.Equal(t, c.allowed, err == nil, "%+v: %v", c, err)
	}
}
