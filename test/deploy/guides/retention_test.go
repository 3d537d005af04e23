// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

const retentionPage = "how-to/retention.md"

// TestPageChangeRetention pushes the retention of the page to nodes whose flags set a shorter time
// and a size limit. The page promises that it replaces both.
func TestPageChangeRetention(t *testing.T) {
	s := newSite(t)
	s.run("printf '%s\\n' --storage.tsdb.retention.time=30d --storage.tsdb.retention.size=100MB >>operator/extra.args",
		"deucalion init .", installNodes, startNodes, pushConfig)
	p := s.procedure(retentionPage, "## Change the retention")
	show := p.command("retention show")
	s.await(show, "\n30d ")
	s.await(show, "Size limit")

	// The example is indented by its list item.
	example := regexp.MustCompile(`(?m)^   (    retention:\n)   (      time: (\w+)\n)`).FindStringSubmatch(p.text)
	require.NotNil(t, example, p.text)
	s.run(addToTSDBSection(example[1]+example[2]), p.command("config push"))
	s.await(show, "\n"+example[3]+" ")
	s.await(`report=$(`+show+`) && ! grep 'Size limit' <<<"$report"`, "")
}

// TestPageUndoRetention pushes a retention that is too short, and takes it back.
func TestPageUndoRetention(t *testing.T) {
	s := newCluster(t)
	revert := s.procedure(retentionPage, "## Undo a change of the retention")
	s.run(addToTSDBSection("    retention: {time: 4d}\n"), revert.command("config push"))
	s.await(revert.command("retention show"), "HIDDEN SAMPLES")
	s.awaitValue("sum(count_over_time(history[30d]))", 3, nodeNames...)
	s.run(revert.command("config rollback"))
	s.awaitIntact(nodeNames...)

	s.run(revert.command("config push"))
	s.await(revert.command("retention show"), "HIDDEN SAMPLES")
	require.Contains(t, s.run("echo yes | "+s.procedure(retentionPage, "### Confirm an intended change").command("clean-tombstones")), "HIDDEN SAMPLES")
	s.await(revert.command("retention show")+" | { ! grep HIDDEN; }", "")
}
