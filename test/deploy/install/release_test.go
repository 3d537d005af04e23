// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && linux

package install_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/framework"
)

// releasedGuide is the path of the installation guide up to 0.9.0.
const releasedGuide = "docs/how-to/high-availability.md"

// releasedFile returns a file of the release with the given commit.
func releasedFile(t *testing.T, commit, path string) string {
	t.Helper()
	text, err := exec.CommandContext(t.Context(), "git", "show", commit+":"+path).Output()
	require.NoError(t, err, "the clone needs its full history")
	return string(text)
}

// releasedVersion returns the version that the binary of the last release reports.
func releasedVersion(t *testing.T) string {
	return strings.TrimSpace(releasedFile(t, framework.LastRelease, "VERSION"))
}

// testUpgradeWithoutInit upgrades a cluster of the last release whose files are not from "deucalion
// init", goes back, and upgrades it for good. No write may fail or get lost.
func testUpgradeWithoutInit(t *testing.T, image string) {
	s := newSite(t, image)
	s.installWithoutInit(t)
	const page = "upgrade.md"
	withoutInit := blocks(t, page, "Without `deucalion init`")
	s.profile = withoutInit[0] + "NODES='node1 node2 node3'\n"
	s.run(t, "cp deucalion.deb deucalion-old.deb")
	s.workstation.upload(t, os.Getenv("DEUCALION_PACKAGE"), "deucalion-cluster/deucalion-new.deb")
	version := os.Getenv("DEUCALION_PACKAGE_VERSION")

	// The directory is not from init, so the package goes to each node in place of "deucalion apply".
	commands := blocks(t, page, "Rolling upgrade")
	onWorkstation, _, _ := strings.Cut(commands[0], "&&")
	s.run(t, onWorkstation)
	install := func(file string) (script string) {
		for _, n := range s.nodes {
			script += strings.NewReplacer("node1", n.name, "deucalion-new.deb", file).Replace(withoutInit[1])
		}
		return script + "deucalion restart"
	}

	s.restartUnnoticed(t, "upgrade", install("deucalion-new.deb"))
	s.requireVersion(t, version)
	if entry.Level > entry.LevelPreviousRelease {
		s.workstation.await(t, s.profile+commands[1], "confirm-upgrade")
	} else {
		s.run(t, commands[1])
	}
	written := s.timestamps(t, s.nodes[0], "upgrade")

	s.restartUnnoticed(t, "downgrade", install("deucalion-old.deb"))
	s.requireVersion(t, releasedVersion(t))
	for _, n := range s.nodes {
		require.Equal(t, written, s.timestamps(t, n, "upgrade"), n.name)
	}

	s.restartUnnoticed(t, "second_upgrade", install("deucalion-new.deb"))
	s.requireVersion(t, version)
	s.run(t, blocks(t, page, "Confirm the upgrade")...)
	require.NotContains(t, s.run(t, "deucalion peers"), "confirm-upgrade")
}

// testUpgradeFromRelease installs the last release by its own guide, upgrades it, and goes back. It
// then upgrades with the commands for a full stop.
func testUpgradeFromRelease(t *testing.T, image string) {
	s := newSite(t, image)
	guide := releasedFile(t, framework.LastRelease, releasedGuide)
	s.workstation.upload(t, os.Getenv("DEUCALION_RELEASED_PACKAGE"), "clone/dist/deucalion_1_all.deb")
	script := "cd clone\nmake() { :; }\n"
	for _, heading := range []string{"Build the package", "Create the cluster's files", "Start the nodes", "Push the configuration"} {
		script += strings.Join(blocksIn(t, guide, heading), "")
	}
	s.workstation.must(t, script)
	s.run(t, "cp deucalion.deb deucalion-old.deb")
	s.workstation.upload(t, os.Getenv("DEUCALION_PACKAGE"), "deucalion-cluster/deucalion-new.deb")
	const page = "upgrade.md"
	version := os.Getenv("DEUCALION_PACKAGE_VERSION")

	s.restartUnnoticed(t, "upgrade", blocks(t, page, "Rolling upgrade")[0])
	s.requireVersion(t, version)
	written := s.timestamps(t, s.nodes[0], "upgrade")

	s.restartUnnoticed(t, "downgrade", blocks(t, page, "Downgrading")...)
	s.requireVersion(t, releasedVersion(t))

	s.run(t, blocks(t, "../../UPGRADING-OLD-VERSIONS.md", "With the package")...)
	s.awaitHealthy(t)
	s.requireVersion(t, version)
	for _, n := range s.nodes {
		require.Equal(t, written, s.timestamps(t, n, "upgrade"), n.name)
	}
}

// installWithoutInit installs the last release with the guide of 0.6.0, which keeps the flags in
// /etc/default/deucalion. Clusters that were installed in that way still have this layout.
func (s *site) installWithoutInit(t *testing.T) {
	t.Helper()
	guide := releasedFile(t, "42de8e7b", releasedGuide)
	// That version had the receiver on by default.
	guide = strings.Replace(guide, "--web.enable-lifecycle", "--web.enable-lifecycle --web.enable-remote-write-receiver", 1)
	s.profile, s.credentials = blocksIn(t, guide, "Name the machines")[0], "."
	s.workstation.upload(t, os.Getenv("DEUCALION_RELEASED_PACKAGE"), "deucalion-cluster/deucalion.deb")
	s.run(t, "cat >haproxy.cfg <<'END'\n"+releasedFile(t, "42de8e7b", "deploy/compose/haproxy.cfg")+"END")
	s.run(t, blocksIn(t, guide, "Create keys and certificates")...)
	s.run(t, blocksIn(t, guide, "Write the configuration")...)
	start := blocksIn(t, guide, "Start the nodes")
	s.run(t, start[0])
	s.run(t, start[2:]...) // The second block is for another data directory.
	s.run(t, blocksIn(t, guide, "Load balancer")...)
}

// requireVersion checks that all nodes run version, and still ask for a password.
func (s *site) requireVersion(t *testing.T, version string) {
	t.Helper()
	for _, n := range s.nodes {
		metrics := "https://" + n.name + ":9090/metrics"
		require.Contains(t, s.run(t, s.curl()+metrics+" | grep ^deucalion_build_info"), `version="`+version+`"`, n.name)
		s.fails(t, "curl -fsS --cacert "+s.credentials+"/ca.pem "+metrics, "401")
	}
}
