// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package power_test

import (
	"encoding/binary"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// trap blocks a process at the moment when it opens a chosen file or directory, using fanotify. An
// operation opens every file that it writes and every directory that it syncs, so a trap can stop it
// between any two steps, however fast it is and without a failpoint.
type trap struct {
	t      *testing.T
	fd     int
	events *os.File // Owns fd.
}

// newTrap blocks every open on the disks until await or release is called.
func newTrap(t *testing.T, disks []*disk) *trap {
	fd, err := unix.FanotifyInit(unix.FAN_CLASS_CONTENT|unix.FAN_CLOEXEC|unix.FAN_NONBLOCK, unix.O_RDONLY|unix.O_CLOEXEC)
	if err != nil {
		t.Skipf("fanotify is unavailable: %v", err)
	}
	p := &trap{t: t, fd: fd, events: os.NewFile(uintptr(fd), "fanotify")}
	t.Cleanup(p.release)
	for _, d := range disks {
		root := d.open()
		err := unix.FanotifyMark(fd, unix.FAN_MARK_ADD|unix.FAN_MARK_MOUNT, unix.FAN_OPEN_PERM|unix.FAN_ONDIR, root, "")
		require.NoError(t, unix.Close(root))
		if err != nil {
			t.Skipf("fanotify permission events are unavailable: %v", err)
		}
	}
	return p
}

// await allows opens until one matches. That one stays blocked until release.
func (p *trap) await(match func(pid int, path string) bool) {
	require.NoError(p.t, p.events.SetReadDeadline(time.Now().Add(timeout)))
	for {
		var event unix.FanotifyEventMetadata
		require.NoError(p.t, binary.Read(p.events, binary.NativeEndian, &event), "waiting for the operation")
		path, err := os.Readlink(fmt.Sprint("/proc/self/fd/", event.Fd))
		require.NoError(p.t, err)
		require.NoError(p.t, unix.Close(int(event.Fd)))
		if match(int(event.Pid), path) {
			// Stop watching, because injecting a fault opens files too.
			require.NoError(p.t, unix.FanotifyMark(p.fd, unix.FAN_MARK_FLUSH|unix.FAN_MARK_MOUNT, 0, unix.AT_FDCWD, ""))
			return
		}
		allow := unix.FanotifyResponse{Fd: event.Fd, Response: unix.FAN_ALLOW}
		require.NoError(p.t, binary.Write(p.events, binary.NativeEndian, allow))
	}
}

// release lets all blocked opens continue. It may be called more than once.
func (p *trap) release() { _ = p.events.Close() }
