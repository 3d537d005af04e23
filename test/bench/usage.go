// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Usage is the resource usage of a process since it started.
type Usage struct {
	CPU       time.Duration // User plus system time.
	RSS       int64         // Current resident memory, in bytes.
	Anonymous int64         // The part of RSS that no file backs, so the kernel cannot drop it.
	Peak      int64         // Peak resident memory, in bytes.
}

// ReadUsage reads the usage of a process on Linux.
func ReadUsage(pid int) (Usage, error) {
	path := fmt.Sprintf("/proc/%d/status", pid)
	status, err := os.ReadFile(path)
	if err != nil {
		return Usage{}, err
	}
	var u Usage
	fields := map[string]*int64{"VmRSS": &u.RSS, "RssAnon": &u.Anonymous, "VmHWM": &u.Peak}
	for line := range strings.Lines(string(status)) {
		name, kib, _ := strings.Cut(line, ":")
		field := fields[name]
		if field == nil {
			continue
		}
		if _, err := fmt.Sscan(kib, field); err != nil {
			return Usage{}, fmt.Errorf("%s in %s: %w", name, path, err)
		}
		*field <<= 10
	}
	u.CPU, err = CPUTime(pid)
	return u, err
}

// WrittenBytes returns the bytes that a process on Linux has sent toward a disk. It is less exact
// than a Volume.
func WrittenBytes(pid int) (n int64, _ error) {
	path := fmt.Sprintf("/proc/%d/io", pid)
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	_, value, _ := strings.Cut(string(text), "\nwrite_bytes:")
	if _, err := fmt.Sscan(value, &n); err != nil {
		return 0, fmt.Errorf("write_bytes in %s: %w", path, err)
	}
	return n, nil
}

// CPUTime returns the CPU time of a process on Linux. /proc has it only in steps of 10 ms.
func CPUTime(pid int) (time.Duration, error) {
	clock := int32(^pid<<3 | 2) // As returned by clock_getcpuclockid(3).
	var t unix.Timespec
	err := unix.ClockGettime(clock, &t)
	return time.Duration(t.Nano()), err
}
