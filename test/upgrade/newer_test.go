// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/testkit/filetest"
)

// TestNewerDataIsRejected patches a data directory so that it appears to come from a later version.
// The node must exit, log the reason and leave the data unchanged. After the patch is reverted, the
// node must return all data.
func TestNewerDataIsRejected(t *testing.T) {
	all := releases(t)
	release := all[len(all)-1]
	for name, tc := range map[string]struct {
		patch   func(*testing.T, string)
		wantLog string
	}{
		"snapshot format": {func(t *testing.T, data string) {
			filetest.EditWithChecksum(t, filepath.Join(data, "manifest.json"), func(m map[string]any) { m["version"] = 9 })
		}, "format version 9"},
		"level": {raiseLevel, fmt.Sprintf("needs log format level %d, but this binary supports only %d; upgrade it", entry.Level+1, entry.Level)},
	} {
		t.Run(name, func(t *testing.T) {
			s := prepareNode(t)
			unpack(t, release, s.Dir)
			data := snapshotDirs(t, s.Dir)
			require.NotEmpty(t, data)
			before := readFiles(t, filepath.Join(s.Dir, "snapshots-raft"))
			for _, d := range data {
				tc.patch(t, d)
			}
			patched := readFiles(t, filepath.Join(s.Dir, "snapshots-raft"))
			require.NotEqual(t, before, patched)
			for range 2 {
				requireStartFails(t, s, tc.wantLog)
			}
			require.Equal(t, patched, readFiles(t, filepath.Join(s.Dir, "snapshots-raft")), "no snapshot file may be changed or moved")
			for name, b := range before {
				require.NoError(t, os.WriteFile(filepath.Join(s.Dir, "snapshots-raft", name), []byte(b), 0o666))
			}
			start(t, s)
			requireSameResults(t, recorded(t, release), queryResults(t, s))
		})
	}
}

// requireStartFails starts s and requires that it exits with wantLog in its log.
func requireStartFails(t *testing.T, s *local.Server, wantLog string) {
	t.Helper()
	require.NoError(t, os.RemoveAll(s.Log))
	require.NoError(t, s.Start())
	requireExit(t, s, wantLog)
}

func requireExit(t *testing.T, s *local.Server, wantLog string) {
	t.Helper()
	select {
	case <-s.Process().Done():
	case <-time.After(deadline):
		t.Fatal("the node did not exit")
	}
	_, err := s.Process().Exited()
	var exit *exec.ExitError
	require.ErrorAs(t, err, &exit)
	require.Equal(t, 1, exit.ExitCode())
	log, err := os.ReadFile(s.Log)
	require.NoError(t, err)
	require.Contains(t, string(log), wantLog)
	require.NotRegexp(t, `(?i)damaged|corrupt`, string(log), "a newer format must not be reported as corruption")
}

// snapshotDirs returns the data directories of the Raft snapshots in dir. Each holds a manifest.
func snapshotDirs(t *testing.T, dir string) []string {
	t.Helper()
	out, err := filepath.Glob(filepath.Join(dir, "snapshots-raft", "*", "data"))
	require.NoError(t, err)
	return out
}

func readFiles(t *testing.T, dir string) map[string]string {
	t.Helper()
	out := map[string]string{}
	require.NoError(t, fs.WalkDir(os.DirFS(dir), ".", func(p string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(filepath.Join(dir, p))
		out[p] = string(b)
		return err
	}))
	require.NotEmpty(t, slices.Collect(maps.Keys(out)))
	return out
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// raiseLevel sets the log format level in a snapshot's state file to one above the highest
// supported level. The level is in the first section of the file, which is JSON.
func raiseLevel(t *testing.T, data string) {
	t.Helper()
	name := filepath.Join(data, "state")
	b, err := os.ReadFile(name)
	require.NoError(t, err)
	state := regexp.MustCompile(`"min_version":\d+`).ReplaceAll(b, fmt.Appendf(nil, `"min_version":%d`, entry.Level+1))
	require.NotEqual(t, b, state)
	// Update the section length, which follows the type byte. It grows if the level gains a digit.
	binary.LittleEndian.PutUint32(state[1:], binary.LittleEndian.Uint32(b[1:])+uint32(len(state)-len(b)))
	require.NoError(t, os.Remove(name)) // The file may be a hard link.
	require.NoError(t, os.WriteFile(name, state, 0o666))
	filetest.EditWithChecksum(t, filepath.Join(data, "manifest.json"), func(m map[string]any) {
		file := m["state"].(map[string]any)
		file["size"], file["crc32c"] = len(state), crc32.Checksum(state, castagnoli)
	})
}
