// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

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
	"github.com/deucaliondb/deucalion/internal/testkit/filetest"
	"github.com/deucaliondb/deucalion/test/local"
)

// A later version may have written each of these. This one must end, say why, and leave the data alone: with the
// patch undone, all is there.
func TestNewerDataAreRefused(t *testing.T) {
	all := releases(t)
	release := all[len(all)-1]
	for name, tc := range map[string]struct {
		patch func(*testing.T, string)
		says  string
	}{
		"snapshot format": {func(t *testing.T, data string) {
			filetest.Reseal(t, filepath.Join(data, "manifest.json"), func(m map[string]any) { m["version"] = 9 })
		}, "format version 9"},
		"level": {raiseLevel, fmt.Sprintf("needs version level %d, this binary knows %d: upgrade", entry.Level+1, entry.Level)},
	} {
		t.Run(name, func(t *testing.T) {
			s := node(t)
			unpack(t, release, s.Dir)
			data := snapshots(t, s.Dir)
			require.NotEmpty(t, data)
			before := files(t, filepath.Join(s.Dir, "snapshots-raft"))
			for _, d := range data {
				tc.patch(t, d)
			}
			patched := files(t, filepath.Join(s.Dir, "snapshots-raft"))
			require.NotEqual(t, before, patched)
			for range 2 {
				refused(t, s, tc.says)
			}
			require.Equal(t, patched, files(t, filepath.Join(s.Dir, "snapshots-raft")), "nothing is changed or set aside")
			for name, b := range before {
				require.NoError(t, os.WriteFile(filepath.Join(s.Dir, "snapshots-raft", name), []byte(b), 0o666))
			}
			start(t, s)
			same(t, recorded(t, release), ask(t, s))
		})
	}
}

// refused starts s, which must end by itself.
func refused(t *testing.T, s *local.Server, says string) {
	t.Helper()
	require.NoError(t, os.RemoveAll(s.Log))
	require.NoError(t, s.Start())
	ended(t, s, says)
}

func ended(t *testing.T, s *local.Server, says string) {
	t.Helper()
	select {
	case <-s.Process().Done():
	case <-time.After(deadline):
		t.Fatal("it goes on")
	}
	_, err := s.Process().Exited()
	var exit *exec.ExitError
	require.ErrorAs(t, err, &exit)
	require.Equal(t, 1, exit.ExitCode())
	log, err := os.ReadFile(s.Log)
	require.NoError(t, err)
	require.Contains(t, string(log), says)
	require.NotContains(t, string(log), "damaged")
}

// snapshots lists the directories of Raft snapshots that hold a manifest.
func snapshots(t *testing.T, dir string) []string {
	t.Helper()
	out, err := filepath.Glob(filepath.Join(dir, "snapshots-raft", "*", "data"))
	require.NoError(t, err)
	return out
}

func files(t *testing.T, dir string) map[string]string {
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

// raiseLevel changes the settings in the state file, whose first section is JSON.
func raiseLevel(t *testing.T, data string) {
	t.Helper()
	name := filepath.Join(data, "state")
	b, err := os.ReadFile(name)
	require.NoError(t, err)
	state := regexp.MustCompile(`"min_version":\d+`).ReplaceAll(b, fmt.Appendf(nil, `"min_version":%d`, entry.Level+1))
	require.NotEqual(t, b, state)
	// The section's length follows its type, and grows if the level has one digit more.
	binary.LittleEndian.PutUint32(state[1:], binary.LittleEndian.Uint32(b[1:])+uint32(len(state)-len(b)))
	require.NoError(t, os.Remove(name)) // it may be hard-linked
	require.NoError(t, os.WriteFile(name, state, 0o666))
	filetest.Reseal(t, filepath.Join(data, "manifest.json"), func(m map[string]any) {
		file := m["state"].(map[string]any)
		file["size"], file["crc32c"] = len(state), crc32.Checksum(state, castagnoli)
	})
}
