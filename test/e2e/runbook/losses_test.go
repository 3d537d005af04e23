// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package runbook_test

import (
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/tombstones"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// The tests in this file follow the table "What survived".

// backUp takes a backup, and returns the flag that restores from its location.
func (s *site) backUp(n *node) (from string) {
	s.Helper()
	dir := filepath.Join(s.dir, "backups")
	s.run(section(s.T, "backup.md", "back-up").command("backup", "--to="+dir, n.url())...)
	return "--from=" + dir
}

// afterRecovery follows the section of that name. The first node must have the admin API.
func (s *site) afterRecovery(nodes ...*node) {
	s.Helper()
	page := section(s.T, recoveryPage, "after-a-recovery")
	s.requireIntact(nodes...)
	s.run(page.command("digest", nodes[0].url())...)
	if s.bucket != "" {
		s.run(page.command("bucket adopt", nodes[0].url())...)
		require.NotContains(s, s.run("bucket", "ls", nodes[0].url()), "foreign")
	}
	s.backUp(nodes[0])
	s.requireSamples(nodes...)
}

func TestQuorumSurvives(t *testing.T) {
	s := newSite(t)
	nodes := s.clusterWithHistory(3)
	leader := s.awaitVoters(nodes...)
	s.kill(leader)
	s.write(without(nodes, leader)[0])
	s.start(leader)
	s.requireSamples(nodes...)

	for _, n := range nodes[1:] {
		s.destroy(n)
		s.write(nodes[0])
		s.join(nodes[0], n)
	}
	s.afterRecovery(nodes...)
}

func TestDisksOfQuorumSurvive(t *testing.T) {
	s := newSite(t)
	nodes := s.clusterWithHistory(3)
	leader := s.awaitVoters(nodes...)
	s.write(leader)
	s.kill(nodes...)
	s.destroy(leader)

	left := without(nodes, leader)
	s.start(left...)
	s.requireSamples(left...)
	s.join(left[0], leader)
	s.afterRecovery(append(left, leader)...)
}

func TestOneDiskSurvives(t *testing.T) {
	s := newSite(t)
	page := section(t, recoveryPage, "permanent-loss-forced-recovery")
	nodes := s.clusterWithHistory(3)
	survivor, replicated := nodes[0], s.written()
	s.kill(survivor)
	s.write(nodes[1])
	s.destroy(nodes[1:]...)
	s.want = replicated

	s.run(page.command("recover", survivor.Dir)...)
	s.start(survivor)
	s.join(survivor, nodes[1:]...)
	s.afterRecovery(nodes...)
}

func TestRecoverWithForgottenRetention(t *testing.T) {
	s := newSite(t)
	page := section(t, recoveryPage, "permanent-loss-forced-recovery")
	nodes := s.clusterWithHistory(3)
	survivor := nodes[0]
	s.destroy(nodes[1:]...)
	s.stop(survivor)

	s.run(page.command("recover", survivor.Dir)...)
	s.restart(survivor)
	time.Sleep(voteDelay)
	s.requireSamples(survivor)
	s.restart(survivor, s.settings...)
	s.join(survivor, nodes[1:]...)
	s.afterRecovery(nodes...)
}

func TestOnlyCorruptDirectoriesSurvive(t *testing.T) {
	s := newSite(t)
	nodes := s.clusterWithHistory(3)
	s.requireSamples(nodes...)
	s.stop(nodes...)
	for _, n := range nodes {
		s.corruptChunks(n.Dir, s.began.Add(-historyAges[1]))
	}

	survivor := nodes[0]
	out := s.run(section(t, recoveryPage, "permanent-loss-forced-recovery").command("recover", survivor.Dir)...)
	var lost tombstones.Intervals
	for _, m := range regexp.MustCompile(`lost +samples from (\S+Z) to (\S+Z)`).FindAllStringSubmatch(out, -1) {
		from, err := time.Parse(time.RFC3339, m[1])
		require.NoError(t, err)
		to, err := time.Parse(time.RFC3339, m[2])
		require.NoError(t, err)
		lost = lost.Add(tombstones.Interval{Mint: from.UnixMilli(), Maxt: to.UnixMilli()})
	}
	require.NotEmpty(t, lost, out)

	s.start(survivor)
	salvaged := harness.ReadAll(t, survivor.Server)
	outside := func(_ string, at time.Time) bool {
		return !slices.ContainsFunc(lost, func(r tombstones.Interval) bool { return r.InBounds(at.UnixMilli()) })
	}
	require.NoError(t, s.compare(survivor, filter(s.want, outside), filter(salvaged, outside)), out)
	require.Less(t, salvaged.Len(), s.want.Len())
	const intact = `{__name__="requests",job="debug"}`
	require.Equal(t, s.want[intact], salvaged[intact], "only a chunk of the first series is corrupt")
	for series, samples := range salvaged {
		require.Subset(t, s.want[series], samples)
	}
	s.want = salvaged
	s.destroy(nodes[1:]...)
	s.join(survivor, nodes[1:]...)
	s.afterRecovery(nodes...)
}

// chunkFiles returns the chunk file of each block below dir that has the batch which ends at a time.
func (s *site) chunkFiles(dir string, end time.Time) (files []string) {
	s.Helper()
	require.NoError(s, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.Name() != "chunks" {
			return err
		}
		text, err := os.ReadFile(filepath.Join(path, "../meta.json"))
		require.NoError(s, err)
		var meta tsdb.BlockMeta
		require.NoError(s, json.Unmarshal(text, &meta))
		if meta.MinTime < end.UnixMilli() && end.UnixMilli() <= meta.MaxTime {
			files = append(files, filepath.Join(path, "000001"))
		}
		return nil
	}))
	require.NotEmpty(s, files, "no block in %s covers %s", dir, end)
	return files
}

// corruptChunks overwrites a part of the first chunk in each of the chunkFiles.
func (s *site) corruptChunks(dir string, end time.Time) {
	s.Helper()
	for _, file := range s.chunkFiles(dir, end) {
		data, err := os.ReadFile(file)
		require.NoError(s, err)
		copy(data[16:], "corrupt")
		require.NoError(s, os.WriteFile(file, data, 0o600))
	}
}

func TestBackupSurvives(t *testing.T) {
	withAndWithoutBucket(t, func(t *testing.T, s *site) {
		page := section(t, "backup.md", "restore")
		lost := s.clusterWithHistory(1)[0]
		from, backedUp := s.backUp(lost), s.written()
		s.write(lost)
		s.destroy(lost)
		s.want = backedUp

		nodes := s.newCluster(3)
		s.write(nodes[0]) // Senders do not wait for the restore.
		s.run(page.command("restore", from, nodes[0].url())...)
		s.requireSamples(nodes...)
		s.afterRecovery(nodes...)
	})
}

func TestOnlyBucketSurvives(t *testing.T) {
	s := newSite(t)
	s.useBucket()
	s.destroy(s.clusterWithHistory(1)...)
	s.want = filter(s.want, func(_ string, at time.Time) bool { return s.began.Sub(at) > 3*time.Hour })

	nodes := s.newCluster(3)
	s.awaitSamples(s.want, nodes...)
	s.afterRecovery(nodes...)
}
