// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

const strayID = "01MB7MPPCSQVCEKNMHANJ5PF6S"

// putBlockFiles creates the files by which a block is recognized.
func putBlockFiles(t *testing.T, dir, meta string) {
	require.NoError(t, os.MkdirAll(filepath.Join(dir, "chunks"), 0o777))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "index"), nil, 0o666))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "meta.json"), []byte(meta), 0o666))
}

func TestFindStrays(t *testing.T) {
	const meta = `{"ulid":"` + strayID + `"}`
	for _, c := range []struct{ block, meta, dir, remedy string }{
		{block: ".", meta: meta, remedy: "move meta.json, index, chunks and tombstones into DATA/" + strayID},
		{block: ".", meta: "{", remedy: "named after the ulid in meta.json"},
		{block: "copy", meta: meta, remedy: "rename it to DATA/" + strayID},
		{block: "20270101T033329Z-a15bb196e5084961/" + strayID, meta: meta, remedy: "move its contents directly into DATA,"},
		{dir: "metrics2/wal", remedy: "move its contents directly into DATA,"},
		{block: "backup/" + strayID, meta: `{"thanos":{}}`, remedy: "deucalion restore"},

		{block: strayID, meta: meta},
		{block: strayID + ".tmp-for-creation", meta: meta},
		{block: "live/" + strayID, meta: meta},
		{block: "leftover/" + strayID, meta: meta},
		{block: "island-unmerged-20270101T033329Z/" + strayID, meta: meta},
		{block: "snapshots/mine/" + strayID, meta: meta},
		{block: "old/" + strayID, meta: meta, dir: "old/raft"},
		{dir: "raft/wal"},
		{dir: "raft.damaged-1/wal"},
		{dir: "lost+found"},
	} {
		dir := t.TempDir()
		require.NoError(t, os.MkdirAll(filepath.Join(dir, c.dir), 0o777))
		if c.block != "" {
			putBlockFiles(t, filepath.Join(dir, c.block), c.meta)
		}
		strays := findStrays(dir)
		if c.remedy == "" {
			require.Empty(t, strays, "%+v", c)
			continue
		}
		require.Len(t, strays, 1, "%+v", c)
		require.Contains(t, strays[0].remedy, strings.ReplaceAll(c.remedy, "DATA", dir))
	}
}

func TestStraysAreLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		putBlockFiles(t, dir, "{}")
		var log strings.Builder
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go warnAboutStrays(ctx, dir, slog.New(slog.NewTextHandler(&log, nil)))
		synctest.Wait()
		require.Contains(t, log.String(), "the files of a block")

		putBlockFiles(t, filepath.Join(dir, "snapshot", strayID), "{}")
		time.Sleep(3 * scanInterval)
		synctest.Wait()
		require.Contains(t, log.String(), "a snapshot or data directory")
		require.Equal(t, 2, strings.Count(log.String(), "level=WARN"))
	})
}
