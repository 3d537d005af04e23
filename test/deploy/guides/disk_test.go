// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"
)

const (
	diskPage = "how-to/full-disk.md"

	retentionFlag = "--storage.tsdb.retention.time="

	// A volume of this size gets the lowest --storage.min-free, 128 MiB.
	mountVolume = "sudo mount -t tmpfs -o size=1G,uid=deucalion,gid=deucalion,mode=750 tmpfs /var/lib/deucalion"
	// fillVolume leaves 126 MiB, so that the node must free 15 MiB.
	fillVolume = `used=$(df --output=used -m /var/lib/deucalion | tail -1)
		sudo mount -o remount,size=$((used + 126))M /var/lib/deucalion`
)

const samplesPerDay = 500_000 // About 4 MiB.

// newFullCluster returns a site with a user snapshot, on which the history fills the given nodes.
func newFullCluster(t *testing.T, low ...string) (s *site, snapshot string) {
	t.Helper()
	s = newSite(t)
	s.run(installNodes)
	for _, node := range nodeNames {
		s.on(node, mountVolume)
	}
	s.run(startNodes, pushConfig)
	s.importHistory(samplesPerDay)
	s.awaitValue("sum(count_over_time(history[30d]))", historyDays*samplesPerDay, nodeNames...)
	snapshot = snapshotName.FindString(s.run(s.procedure("how-to/backup.md", "## Take a snapshot").command("tsdb/snapshot")))
	for _, node := range low {
		s.on(node, fillVolume)
	}
	return s, snapshot
}

// TestPageFullDisk shortens the retention by a flag, and by a push. test/robustness/disks covers the
// other ways out.
func TestPageFullDisk(t *testing.T) {
	byFlag := func(s *site, retention string) {
		flag := retentionFlag + retention
		s.run("echo "+flag+" >>operator/extra.args", "deucalion apply .", "deucalion restart")
	}
	byPush := func(s *site, retention string) {
		p := s.procedure(diskPage, "## Free space")
		text := strings.ReplaceAll(p.text, "\n   ", "\n") // The block is indented as part of a list.
		section := regexp.MustCompile("(?s)```yaml\nstorage:\n  tsdb:\n(.*?)```").FindStringSubmatch(text)[1]
		section = regexp.MustCompile(`time: \w+`).ReplaceAllString(section, "time: "+retention)
		s.run(addToTSDBSection(section), p.command("config push"))
	}
	t.Run("all by flag", func(t *testing.T) { freeDisks(t, byFlag, nodeNames...) })
	t.Run("one by flag", func(t *testing.T) { freeDisks(t, byFlag, "node1") })
	t.Run("all by push", func(t *testing.T) { freeDisks(t, byPush, nodeNames...) })
}

func freeDisks(t *testing.T, shortenRetention func(s *site, retention string), low ...string) {
	s, name := newFullCluster(t, low...)
	free := s.procedure(diskPage, "## Free space")
	s.await(free.command("deucalion peers"), "node node1 is degraded (disk_space)")
	s.await(free.command("/-/ready"), "In use: ")
	usage := s.procedure(diskPage, "## What fills the disk")
	require.Contains(t, s.run(usage.command("du -axh")), "/var/lib/deucalion/snapshots")
	preview := free.command("--free-space")
	s.await(preview, "node node1 has user snapshots")
	require.NotContains(t, s.run(preview), retentionFlag, "no retention frees the blocks that a snapshot links")
	require.Contains(t, s.run(free.command("snapshot list")), name)
	s.run(strings.ReplaceAll(free.command("snapshot delete"), "NAME", name))

	s.await(preview+" | grep -v 'more than half' | { ! grep warning; }", "")
	advice := s.run(preview)
	t.Log(advice)
	match := regexp.MustCompile(retentionFlag + `(\w+)`).FindStringSubmatch(advice)
	require.NotNil(t, match, advice)
	retention := match[1]
	age, err := model.ParseDuration(retention)
	require.NoError(t, err)
	// The advice ends at the newest day to be removed, whose age is within 3 hours of a whole day.
	newestRemoved := int((time.Duration(age) + 3*time.Hour) / (24 * time.Hour))
	keptDays := newestRemoved - 1
	require.GreaterOrEqual(t, keptDays, 3, "the nodes need only 4 of the 12 days, and a margin")
	shortenRetention(s, retention)
	s.await(free.command("retention show"), "from 15d to "+retention)
	check := free.command("/-/ready")
	s.await(`echo "[$(`+check+`)]"`, "[Deucalion Server is Ready.]")

	require.Contains(t, s.run("echo yes | "+usage.command("clean-tombstones")), "Cleaned")
	s.awaitValue("sum(count_over_time(history[30d]))", keptDays*samplesPerDay, nodeNames...)
}
