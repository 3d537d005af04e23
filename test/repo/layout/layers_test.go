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
		"internal/durable internal/failpoint internal/fileutil internal/logging internal/panics internal/progress",
		"internal/libmetrics internal/prompatch internal/redact internal/timeutil",
		"internal/memory internal/textfile",
		"internal/cpu",
	}},
	{0, []string{"ui"}},
	{1, []string{
		"storage/blockfile storage/selectorset storage/seriesutil",
		"storage/readbudget storage/compaction storage/diskbudget storage/expiry storage/querystats",
		"storage/memtable storage/querier storage/blockdedup storage/gaps",
		"storage/blocks",
		"storage",
		"storage/samplefile",
	}},
	{2, []string{
		"fsm/entry fsm/fairshare fsm/kv",
		"fsm/dedup fsm/deny fsm/families fsm/usersnapshot",
		"fsm/snapshot",
		"fsm/exemplars fsm/seriestable",
		"fsm",
	}},
	{3, []string{
		// The building blocks of cluster.Node.
		"cluster/attribute cluster/flow cluster/raftlog cluster/tally cluster/transport",
		"cluster/config cluster/config/nodefiles cluster/health cluster/kubernetes cluster/rollout",
		"cluster/protocol",
		"cluster/peers",
		"cluster/disk cluster/disk/blockspace cluster/gossip cluster/rejoin",
		"cluster/snapshotstore",
		// The components of cluster.Node.
		"cluster/raftnode",
		"cluster/replication",
		"cluster/failover cluster/maintenance cluster/settings",
		"cluster/membership",
		"cluster",
		// The features that run on top of it.
		"cluster/capacity cluster/consistency cluster/imports cluster/quarantine cluster/requirement cluster/retention cluster/rolloutcheck",
		"cluster/recovery",
	}},
	{3, []string{"query/eval query/syntax", "query", "query/usage"}},
	{4, []string{
		"monitor/appender/writers monitor/island/trigger monitor/scrape/assign monitor/scrape/ingest",
		"monitor/appender monitor/discovery monitor/rules/rulestore",
		"monitor/island/localdb monitor/remote monitor/rules/backfill monitor/scrape",
		"monitor/rules",
		"monitor/island",
	}},
	{5, []string{
		"history/bucket/provider",
		"history/bucket history/migrate",
		"history/client history/store",
		"history/changes history/retentionpreview history/shipper",
		"history/backup history/backup/schedule",
	}},
	{6, []string{
		"api/*pb api/httpapi api/web",
		"api/encoding api/fanout api/federate api/readgate api/remotewrite",
		"api/admin api/querylists api/targets api/thanos",
		"api",
	}},
	{7, []string{
		"server/balancer server/configpush server/probe server/configcheck server/shutdown server/startup",
		"server/reload",
		"server",
	}},
	{8, []string{
		"cmd/deucalion/cli cmd/deucalion/lowdisk cmd/deucalion/provision cmd/deucalion/rolling cmd/deucalion/ruledir",
		"cmd/deucalion/ctl",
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
// package of their own tier, because they often exercise a package together with its users, and the
// test kits.
func checkImport(from, to string, inTest bool) error {
	// deucalion-bench is the command line of the load generator that the tests also use.
	if strings.HasPrefix(from, "test/") || from == "cmd/deucalion-bench" && to == "test/bench/cli" {
		return nil
	}
	if inTest && strings.HasPrefix(to, "test/testkit/") {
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
		{from: "cluster", to: "cluster/transport", allowed: true},
		{from: "cluster/imports", to: "cluster", allowed: true},
		{from: "cluster/transport", to: "cluster"},
		{from: "cluster/replication", to: "cluster/settings"},
		{from: "cluster/failover", to: "cluster/maintenance"},
		{from: "cluster/transport", to: "cluster", inTest: true, allowed: true},
		{from: "cluster/capacity", to: "cluster/consistency"},
		{from: "query", to: "cluster"},
		{from: "query", to: "cluster", inTest: true},
		{from: "monitor/appender", to: "history/shipper"},
		{from: "storage", to: "fsm"},
		{from: "storage", to: "server"},
		{from: "internal/memory", to: "fsm"},
		{from: "internal/memory", to: "fsm", inTest: true},
		{from: "storage", to: "test/testkit/testseed"},
		{from: "storage", to: "test/testkit/testseed", inTest: true, allowed: true},
		{from: "cmd/deucalion-bench", to: "test/bench/cli", allowed: true},
		{from: "cmd/deucalion", to: "test/framework/harness"},
		{from: "test/robustness/fault", to: "storage", allowed: true},
		{from: "cluster/unlisted", to: "storage"},
	} {
		err := checkImport(c.from, c.to, c.inTest)
		require.Equal(t, c.allowed, err == nil, "%+v: %v", c, err)
	}
}
