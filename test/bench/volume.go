// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const (
	volumeSize     = 32 << 30 // The image is sparse.
	commandTimeout = 2 * time.Minute

	// The layout of /sys/block/*/stat.
	sectorSize          = 512
	writtenSectorsField = 6
	flushesField        = 15
)

// Volume is an ext4 file system on its own loop device, which counts the writes of one server.
// /proc/PID/io is no substitute, because it omits the journal and counts a whole folio for each
// small write.
type Volume struct {
	dir, device string
}

// MountVolume mounts an empty volume at dir. It needs root on Linux.
func MountVolume(dir string) (*Volume, error) {
	image := dir + ".img"
	defer os.Remove(image) // The device keeps the file open.
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(image, nil, 0o600), os.Truncate(image, volumeSize)); err != nil {
		return nil, err
	}
	// Lazy initialization would write during the measurement.
	if _, err := command("mkfs.ext4", "-q", "-N", "65536", "-J", "size=64", "-E", "lazy_itable_init=0,lazy_journal_init=0", image); err != nil {
		return nil, err
	}
	if _, err := command("mount", "-o", "loop", image, dir); err != nil {
		return nil, err
	}
	device, err := command("findmnt", "--noheadings", "--output=SOURCE", "--mountpoint", dir)
	v := &Volume{dir: dir, device: filepath.Base(device)}
	if err != nil {
		return nil, errors.Join(err, v.Close())
	}
	return v, nil
}

// Close unmounts the volume and discards its data.
func (v *Volume) Close() error {
	_, err := command("umount", "--lazy", v.dir)
	return err
}

// Writes returns the totals of written bytes and of cache flushes. It syncs the volume first,
// because Prometheus leaves its writes in the page cache.
func (v *Volume) Writes() (written, flushes float64, err error) {
	if _, err := command("sync", "--file-system", v.dir); err != nil {
		return 0, 0, err
	}
	path := filepath.Join("/sys/block", v.device, "stat")
	stat, err := os.ReadFile(path)
	if err != nil {
		return 0, 0, err
	}
	fields := strings.Fields(string(stat))
	if len(fields) <= flushesField {
		return 0, 0, fmt.Errorf("%s does not count flushes, which needs Linux 5.5", path)
	}
	sectors, errSectors := strconv.ParseFloat(fields[writtenSectorsField], 64)
	flushes, errFlushes := strconv.ParseFloat(fields[flushesField], 64)
	return sectors * sectorSize, flushes, errors.Join(errSectors, errFlushes)
}

// command runs a program and returns its output. It takes no context, because volumes must also be
// unmounted after an interrupt.
func command(name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	out = bytes.TrimSpace(out)
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", name, err, out)
	}
	return string(out), nil
}
