// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package runbook_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
)

// The tests in this file and in downgrade_test.go follow the table "Failures that replication does
// not cover".

func TestWrongDelete(t *testing.T) {
	withAndWithoutBucket(t, func(t *testing.T, s *site) {
		page := section(t, "backup.md", "undo-a-delete")
		n := s.clusterWithHistory(1)[0]
		from := s.backUp(n)

		cl := n.Client()
		defer cl.Close()
		require.NoError(t, cl.Delete(t.Context(), url.Values{"match[]": {`{job="billing"}`}}))
		require.NoError(t, cl.Clean(t.Context()))
		left := filter(s.want, func(series string, _ time.Time) bool { return !strings.Contains(series, "billing") })
		s.awaitSamples(left, n)
		if s.bucket != "" {
			uploaded := filter(left, func(_ string, at time.Time) bool { return s.began.Sub(at) > day })
			buckettest.AwaitSamples(t, "the blocks to be rewritten", uploaded, func(ctx context.Context) (client.Data, error) {
				return buckettest.Unmarked(ctx, s.bucket, s.external)
			})
		}
		s.write(n)

		var backups []struct{ Name string }
		require.NoError(t, json.Unmarshal([]byte(s.run("backup", "list", from, "--output=json")), &backups))
		restore := page.command("restore", from, "--backup="+backups[0].Name, n.url())
		require.Contains(t, restore, "--ignore-later-deletes")
		s.run(restore...)
		s.requireSamples(n)
		s.restart(n, s.settings...) // A new leader must not apply the delete again.
		s.requireIntact(n)
	})
}

// shortenRetention restarts a single node with a week instead of a year, for its disk or its bucket.
func (s *site) shortenRetention(n *node) {
	s.Helper()
	flags := slices.Clone(s.settings)
	for i := range flags {
		flags[i] = strings.Replace(flags[i], "=1y", "=1w", 1)
	}
	s.restart(n, flags...)
	s.awaitSamples(s.within(7*day), n)
}

func TestShortRetentionRevertedInTime(t *testing.T) {
	withAndWithoutBucket(t, func(t *testing.T, s *site) {
		n := s.clusterWithHistory(1)[0]
		s.shortenRetention(n)
		s.write(n)
		show := section(t, "retention.md", "undo-a-change-of-the-retention").command("retention show", n.url())
		awaitHidden := func(want bool) {
			s.await("the report of hidden samples", func(context.Context) error {
				out := s.run(show...)
				if strings.Contains(strings.ToLower(out), "hidden") != want {
					return fmt.Errorf("want hidden samples: %t, got:\n%s", want, out)
				}
				return nil
			})
		}
		awaitHidden(true)
		s.restart(n, s.settings...)
		s.awaitSamples(s.want, n)
		awaitHidden(false)
	})
}

func TestShortRetentionRevertedTooLate(t *testing.T) {
	s := newSite(t)
	page := section(t, "backup.md", "restore")
	n, blocks := s.clusterWithHistory(1)[0], t.TempDir()
	s.writeBlocks(blocks)
	cl := n.Client()
	defer cl.Close()
	for _, remedy := range [][]string{page.command("restore", s.backUp(n), n.url()), {"import", n.url(), blocks}} {
		s.shortenRetention(n)
		require.NoError(t, cl.Clean(t.Context())) // This ends the undo window.
		s.restart(n, s.settings...)
		time.Sleep(voteDelay)
		s.awaitSamples(s.within(7*day), n)
		s.run(remedy...)
		s.requireSamples(n)
	}
}

func TestLostAndCorruptObjects(t *testing.T) {
	s := newSite(t)
	page := section(t, "long-term-storage.md", "lost-and-corrupt-objects")
	s.useBucket()
	n := s.clusterWithHistory(1)[0]
	verify := page.command("bucket verify", n.url())
	s.run(verify...)
	backups := t.TempDir()
	s.run(section(t, "backup.md", "back-up").command("backup", "--to="+backups, n.url())...)

	lostAt, corruptAt := s.began.Add(-historyAges[0]), s.began.Add(-historyAges[1])
	lost := s.chunkFiles(s.bucket, lostAt)
	copies := map[string][]byte{}
	for _, file := range slices.Concat(lost, s.chunkFiles(s.bucket, corruptAt)) {
		data, err := os.ReadFile(file)
		require.NoError(t, err)
		copies[file] = data
	}
	for _, file := range lost {
		require.NoError(t, os.Remove(file))
	}
	s.corruptChunks(s.bucket, corruptAt)
	out, err := s.try(verify...)
	require.Error(t, err)
	require.Equal(t, 2, strings.Count(out, "FAILED"), out)

	for file, data := range copies {
		require.NoError(t, os.WriteFile(file, data, 0o600))
	}
	s.run(verify...)
	s.awaitSamples(s.want, n)

	// Without a copy, only the samples of that block are lost.
	block := filepath.Join(lost[0], "../..")
	require.NoError(t, os.RemoveAll(block))
	_, err = s.try(verify...)
	require.Error(t, err)
	s.run(page.command("bucket forget", n.url(), "--block="+filepath.Base(block))...)
	s.awaitSamples(s.within(historyAges[0]-day), n)

	// The backup has them.
	s.run(section(t, "backup.md", "restore").command("restore", "--from="+backups, n.url())...)
	s.requireSamples(n)
}

func TestMachinesRolledBack(t *testing.T) {
	s := newSite(t)
	nodes := s.clusterWithHistory(3)
	ahead := s.awaitVoters(nodes...)
	rolledBack, saved := without(nodes, ahead), s.written()
	s.requireSamples(nodes...)
	for _, n := range rolledBack {
		require.NoError(t, n.Pause())
		require.NoError(t, os.CopyFS(n.Dir+".snapshot", os.DirFS(n.Dir)))
		require.NoError(t, n.Resume())
	}
	s.write(ahead)
	s.requireSamples(nodes...)

	s.stop(ahead) // Its Raft snapshot then has the samples that the others discard.
	s.destroy(rolledBack...)
	for _, n := range rolledBack {
		require.NoError(t, os.Rename(n.Dir+".snapshot", n.Dir))
	}
	s.want = saved
	s.start(rolledBack...)
	s.write(rolledBack[0])

	cl := ahead.Client().At(client.Linearizable)
	defer cl.Close()
	s.await("the diverged node to converge", func(ctx context.Context) error {
		if !ahead.Running() { // The node exits to discard its state, and relies on its supervisor.
			require.NoError(t, ahead.Start())
		}
		got, err := cl.ReadAll(ctx)
		if err != nil {
			return err
		}
		return s.compare(ahead, s.want, got)
	})
	s.afterRecovery(nodes...)
}
