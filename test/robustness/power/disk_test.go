// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package power_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	diskBytes = 2 << 30

	// ioctlShutdown is XFS_IOC_GOINGDOWN, which ext4 implements as EXT4_IOC_SHUTDOWN. It discards
	// all file contents that have not been written back, and fails all further I/O.
	ioctlShutdown = 0x8004587d
	// commitJournal makes a shutdown keep all metadata, so unsynced files exist but are incomplete.
	commitJournal = 1
	// dropJournal makes a shutdown lose unsynced metadata too.
	dropJournal = 2
)

// disk is a file system on a loop device, whose image is in memory.
type disk struct {
	t     *testing.T
	fs    string
	dir   string // Mount point.
	image string
}

// newDisk creates a file system and mounts it on dir until the test finishes.
func newDisk(t *testing.T, fs, dir string) *disk {
	t.Helper()
	if errNamespace != nil {
		t.Skipf("cannot create a mount namespace, which needs root: %v", errNamespace)
	}
	harness.Installed(t, "mkfs."+fs)
	memory, err := filepath.EvalSymlinks(t.TempDir())
	require.NoError(t, err)
	require.NoError(t, unix.Mount("tmpfs", memory, "tmpfs", 0, ""))
	t.Cleanup(func() { require.NoError(t, unix.Unmount(memory, unix.MNT_DETACH)) })

	d := &disk{t: t, fs: fs, dir: dir, image: filepath.Join(memory, "image")}
	require.NoError(t, os.MkdirAll(dir, 0o755))
	require.NoError(t, os.WriteFile(d.image, nil, 0o600))
	require.NoError(t, os.Truncate(d.image, diskBytes))
	require.NoError(t, command("mkfs."+fs, "-q", d.image))
	if err := d.mount(); err != nil {
		t.Skipf("cannot mount %s on a loop device: %v", fs, err)
	}
	t.Cleanup(d.unmount)
	return d
}

// mount mounts the image on a loop device that the kernel releases at the unmount.
func (d *disk) mount() error {
	options := "loop"
	if d.fs == "ext4" {
		// By default, ext4 hides a missing sync of a file that replaces another.
		options += ",noauto_da_alloc"
	}
	return command("mount", "--no-mtab", "-t", d.fs, "-o", options, d.image, d.dir)
}

// unmount retries, because any child process holds copies of our descriptors until its exec.
func (d *disk) unmount() {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	err := local.Poll(ctx, func(context.Context) error { return unix.Unmount(d.dir, 0) })
	require.NoError(d.t, err, "unmount %s", d.dir)
}

// remount drops the page cache and replays the journal, like a reboot.
func (d *disk) remount() {
	d.unmount()
	require.NoError(d.t, d.mount())
}

// open opens the mount point, and verifies that the descriptor belongs to the file system in
// d.image. Every fault goes through such a descriptor, so that it cannot hit another file system.
func (d *disk) open() int {
	fd, err := unix.Open(d.dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	require.NoError(d.t, err)
	var stat unix.Stat_t
	require.NoError(d.t, unix.Fstat(fd, &stat))
	device := fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(stat.Dev), unix.Minor(stat.Dev))
	image, err := os.ReadFile(device + "/loop/backing_file")
	require.NoError(d.t, err, "%s is not on a loop device", d.dir)
	require.Equal(d.t, d.image, strings.TrimSpace(string(image)), "image of %s", d.dir)
	return fd
}

// shutDown discards unsynced data, and makes all I/O fail with EIO until the next remount.
func (d *disk) shutDown(mode int) {
	fd := d.open()
	defer unix.Close(fd)
	require.NoError(d.t, unix.IoctlSetPointerInt(fd, ioctlShutdown, mode))
}

// fill allocates all free space, and returns a file whose Close frees the space again.
func (d *disk) fill() *os.File {
	root := d.open()
	defer unix.Close(root)
	fd, err := unix.Openat(root, ".", unix.O_TMPFILE|unix.O_WRONLY|unix.O_CLOEXEC, 0o600)
	require.NoError(d.t, err)
	filler := os.NewFile(uintptr(fd), "filler")
	d.t.Cleanup(func() { _ = filler.Close() })
	var size int64
	for step := int64(diskBytes / 2); step >= 4096; {
		switch err := unix.Fallocate(fd, 0, size, step); err {
		case nil:
			size += step
		case unix.EINTR:
		default:
			require.ErrorIs(d.t, err, unix.ENOSPC)
			step /= 2
		}
	}
	// XFS rejects an allocation while it still has space for small writes.
	_, err = filler.WriteAt(make([]byte, 4<<20), size)
	if err != nil { // The node may have freed space meanwhile.
		require.ErrorIs(d.t, err, unix.ENOSPC)
	}
	return filler
}

// exhaust makes the device reject writes to blocks that it has never stored, like a thin volume
// whose pool is full. The file system still reports free space and accepts writes, but their syncs
// fail. The returned function ends the fault.
func (d *disk) exhaust() (restore func()) {
	require.NoError(d.t, unix.Close(d.open()))
	require.NoError(d.t, command("fstrim", d.dir))
	pool := filepath.Dir(d.image)
	resize := func(bytes int64) error {
		return unix.Mount("", pool, "", unix.MS_REMOUNT, fmt.Sprint("size=", bytes))
	}
	// The resize fails if the image has just grown.
	harness.Await(d.t, timeout, "the pool to shrink", func(context.Context) error {
		var stat unix.Statfs_t
		require.NoError(d.t, unix.Statfs(pool, &stat))
		return resize(int64(stat.Blocks-stat.Bfree) * stat.Bsize)
	})
	return func() { require.NoError(d.t, resize(diskBytes)) }
}

// command runs a program. The error includes its output.
func command(name string, args ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if out, err := exec.CommandContext(ctx, name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, out)
	}
	return nil
}

// TestDisk checks that the faults have their effect on this kernel, because the suite would pass
// vacuously otherwise.
func TestDisk(t *testing.T) {
	for _, fs := range []string{"ext4", "xfs"} {
		t.Run(fs, func(t *testing.T) {
			d := newDisk(t, fs, t.TempDir())
			name := filepath.Join(d.dir, "file")
			for _, mode := range []int{commitJournal, dropJournal} {
				require.NoError(t, os.WriteFile(name, []byte("unsynced"), 0o644))
				d.shutDown(mode)
				require.ErrorIs(t, os.WriteFile(name, []byte("late"), 0o644), unix.EIO)
				d.remount()
				content, _ := os.ReadFile(name)
				require.NotEqual(t, "unsynced", string(content))
				require.NoError(t, os.RemoveAll(name))
			}
			d.fill()
			require.ErrorIs(t, os.WriteFile(name, make([]byte, 64<<10), 0o644), unix.ENOSPC)
		})
	}
}

func TestReadErrorOfFailedDiskIsNoCorruption(t *testing.T) {
	for _, fs := range []string{"ext4", "xfs"} {
		t.Run(fs, func(t *testing.T) {
			d := newDisk(t, fs, t.TempDir())
			name := filepath.Join(d.dir, "file")
			require.NoError(t, os.WriteFile(name, []byte("intact"), 0o644))
			f, err := os.Open(name)
			require.NoError(t, err)
			defer f.Close()
			badSector := &os.PathError{Op: "read", Path: name, Err: unix.EIO}
			require.ErrorIs(t, durable.MarkMissing(badSector), durable.ErrCorrupt)

			d.shutDown(dropJournal)
			_, err = f.Read(make([]byte, 1))
			require.ErrorIs(t, err, unix.EIO)
			require.NotErrorIs(t, durable.MarkMissing(err), durable.ErrCorrupt)
		})
	}
}
