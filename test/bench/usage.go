// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// errProc is returned when a file in /proc does not have the format documented in proc(5).
var errProc = errors.New("unexpected format")

// ticks is USER_HZ, the unit of CPU times in /proc. It is 100 on every Linux platform that Go
// supports.
const ticks = 100

// Usage is the resource usage of a process since it started.
type Usage struct {
	CPU  time.Duration // User plus system time.
	RSS  int64         // Current resident memory, in bytes.
	Peak int64         // Peak resident memory, in bytes.
}

// ReadUsage reads the usage of a process from /proc.
func ReadUsage(pid int) (Usage, error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return Usage{}, err
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return Usage{}, err
	}
	u, err := parseUsage(stat, status)
	if err != nil {
		return Usage{}, fmt.Errorf("/proc/%d: %w", pid, err)
	}
	return u, nil
}

// WrittenBytes returns the bytes that a process has written to disk.
func WrittenBytes(pid int) (int64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(text)) {
		if number, ok := strings.CutPrefix(line, "write_bytes:"); ok {
			return strconv.ParseInt(strings.TrimSpace(number), 10, 64)
		}
	}
	return 0, fmt.Errorf("/proc/%d/io: %w", pid, errProc)
}

func parseUsage(stat, status []byte) (Usage, error) {
	// The command name in parentheses may contain any character. User and system time are the 12th
	// and 13th fields after it.
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) < 13 {
		return Usage{}, fmt.Errorf("stat %q: %w", stat, errProc)
	}
	var u Usage
	for _, f := range fields[11:13] {
		n, err := strconv.ParseInt(string(f), 10, 64)
		if err != nil {
			return Usage{}, err
		}
		u.CPU += time.Duration(n) * (time.Second / ticks)
	}
	for line := range strings.Lines(string(status)) {
		name, rest, _ := strings.Cut(line, ":")
		if name != "VmRSS" && name != "VmHWM" {
			continue
		}
		kib, err := strconv.ParseInt(strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(rest), "kB")), 10, 64)
		if err != nil {
			return Usage{}, err
		}
		if name == "VmRSS" {
			u.RSS = kib << 10
		} else {
			u.Peak = kib << 10
		}
	}
	return u, nil
}
