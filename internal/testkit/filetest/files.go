// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package filetest is for tests of what disks and files may do to their reader: be small and full, or be changed by
// somebody who knows their checksums.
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

// Mount makes dir, which exists, a file system of its own in memory until the end of the test. The options are those of
// tmpfs ("size=16m,nr_inodes=300"). It skips the test where that is not allowed: only root may mount.
func Mount(t testing.TB, dir, options string) {
	t.Helper()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, options); err != nil {
		t.Skipf("no file system of its own: mount: %v", err)
	}
	t.Cleanup(func() { require.NoError(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
}

// Fill writes the file path until not a byte more fits on its disk.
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

// Reseal changes a file that is one line of JSON and one with its CRC-32C, which is right again afterwards. Numbers are
// json.Number.
func Reseal(t testing.TB, name string, change func(map[string]any)) {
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

// AsStranger runs f, which must not leave its goroutine, as a user who may do anything in the directories below dir, and
// may not read the file secret: as after one start as root. It skips the test where that is not allowed.
func AsStranger(t testing.TB, dir, secret string, f func()) {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("only root can be somebody else")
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
		runtime.LockOSThread() // and never unlock it: the thread ends with the goroutine
		if _, _, errno := syscall.RawSyscall(syscall.SYS_SETFSUID, nobody, 0, 0); errno == 0 {
			f()
		}
	}()
	<-done
	require.NoError(t, os.Chmod(secret, 0o644))
}

// Below lists the files below dir.
func Below(t testing.TB, dir string) (out []string) {
	t.Helper()
	require.NoError(t, filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			out = append(out, p)
		}
		return err
	}))
	return out
}
