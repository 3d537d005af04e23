// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package filetest helps tests simulate file system problems: small or full disks, unreadable
// files, and files that were modified but have a valid checksum. It also writes text as editors do.
package filetest

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// Mount mounts a tmpfs on the existing directory dir until the test ends. options are tmpfs mount
// options, such as "size=16m,nr_inodes=300". It skips the test if mounting fails, because only root
// may mount, and only Linux has tmpfs.
func Mount(t testing.TB, dir, options string) {
	t.Helper()
	if err := MountTmpfs(dir, options); err != nil {
		t.Skipf("cannot mount a tmpfs: %v", err)
	}
	t.Cleanup(func() { require.NoError(t, Unmount(dir)) })
}

// Fill writes to the file at path until its file system is completely full.
func Fill(t testing.TB, path string) {
	t.Helper()
	f, err := os.Create(path)
	require.NoError(t, err)
	defer f.Close()
	for size := 64 << 10; size > 0; {
		if _, err := f.Write(make([]byte, size)); errors.Is(err, syscall.ENOSPC) {
			size /= 2
		} else {
			require.NoError(t, err)
		}
	}
}

// EditWithChecksum applies change to a file that consists of a line of JSON and a line with its
// CRC-32C, and updates the checksum. Numbers are passed to change as json.Number.
func EditWithChecksum(t testing.TB, name string, change func(map[string]any)) {
	t.Helper()
	b, err := os.ReadFile(name)
	require.NoError(t, err)
	line, _, _ := strings.Cut(string(b), "\n")
	d := json.NewDecoder(strings.NewReader(line))
	d.UseNumber()
	var m map[string]any
	require.NoError(t, d.Decode(&m))
	change(m)
	b, err = json.Marshal(m)
	require.NoError(t, err)
	b = fmt.Appendf(b, "\n%08x\n", crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
	require.NoError(t, os.WriteFile(name, b, 0o666))
}

const nobody = 65534

// AsUnprivilegedUser runs f as an unprivileged user who has full access to everything below dir
// except the file secret. This simulates a data directory that was once used by a process running
// as root. The user applies only to f's goroutine. It skips the test unless run as root on Linux.
func AsUnprivilegedUser(t testing.TB, dir, secret string, f func()) {
	t.Helper()
	if os.Getuid() != 0 || runtime.GOOS != "linux" {
		t.Skip("only root can switch to another user, and only on Linux")
	}
	for p := filepath.Dir(dir); p != os.TempDir() && p != "/"; p = filepath.Dir(p) {
		require.NoError(t, os.Chmod(p, 0o755))
	}
	require.NoError(t, filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Chmod(p, map[bool]os.FileMode{true: 0o777, false: 0o666}[d.IsDir()])
	}))
	require.NoError(t, os.Chmod(secret, 0o600))
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // Never unlocked, so that the thread exits with the goroutine.
		if setThreadUser(nobody) == nil {
			f()
		}
	}()
	<-done
	require.NoError(t, os.Chmod(secret, 0o644))
}

// ListFiles returns the paths of all files below dir.
func ListFiles(t testing.TB, dir string) (out []string) {
	t.Helper()
	require.NoError(t, filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			out = append(out, p)
		}
		return err
	}))
	return out
}
