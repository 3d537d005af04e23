// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package framework

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// FastClock is a clock that runs this many times as fast as the real one. Its time is the real
// time, plus what it has gained since the machine started. So all processes on a machine agree on
// it without any communication. File times, CPU times and the kernel's timers stay real.
type FastClock int

// Now returns the time that a program with this clock sees.
func (c FastClock) Now() time.Time {
	var uptime unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &uptime) // Fails only for an unknown clock.
	return time.Now().Round(0).Add(time.Duration(uptime.Nano()) * time.Duration(c-1))
}

// Real returns the real time in which d passes on this clock.
func (c FastClock) Real(d time.Duration) time.Duration { return d / time.Duration(c) }

// WithClock returns p with a fast clock, which needs Linux on amd64.
func (p Program) WithClock(c FastClock) Program {
	p.Name += fmt.Sprintf("-%dx", c)
	p.fastClock = c
	return p
}

// fastNow ends the runtime's function for time.Now, given the speed. Before and after it, AX and BX
// hold the seconds and nanoseconds of the wall clock, and CX the monotonic nanoseconds.
const fastNow = `
	IMUL3Q	$1000000000, AX, AX
	IMUL3Q	$(%[1]d-1), CX, DX
	ADDQ	DX, AX
	ADDQ	BX, AX
	CQO
	MOVQ	$1000000000, BX
	IDIVQ	BX
	MOVQ	DX, BX
	IMUL3Q	$%[1]d, CX, CX
`

// patches speeds up the runtime's two clocks, and shortens its two ways to wait for a timer. The
// linker refuses packages that were compiled against other export data, which has line numbers and
// inlinable functions. So the clocks are patched in assembly, and no patch adds a line of Go.
func (c FastClock) patches() []patch {
	return []patch{
		{"runtime/sys_linux_amd64.s", "ADDQ\tDX, AX\n", fmt.Sprintf("ADDQ\tDX, AX\n\tIMUL3Q\t$%d, AX, AX\n", c)},
		{"runtime/time_linux_amd64.s", "ADDQ\tDX, CX\n", "ADDQ\tDX, CX" + fmt.Sprintf(fastNow, c)},
		{"runtime/os_linux.go", "ts.setNsec(ns)", fmt.Sprintf("ts.setNsec(ns/%d + 1)", c)},
		{"runtime/netpoll_epoll.go", "var waitms int32", fmt.Sprintf("var waitms int32; if delay > 0 { delay = delay/%d + 1 }", c)},
	}
}

// fastClockImports compiles the patched runtime, and writes a list of packages for the linker's
// -importcfg into dir. Only the linker sees that runtime, because an overlay for the whole build
// would recompile every package.
func (p Program) fastClockImports(ctx context.Context, source, scratch, dir string) (path string, _ error) {
	if runtime.GOOS != "linux" || runtime.GOARCH != "amd64" {
		return "", errors.New("the fast clock needs Linux on amd64")
	}
	list := p.goCommand(ctx, source, "list", "-export", "-f={{.Export}}")
	if err := overlay(ctx, list, scratch, p.fastClock.patches()...); err != nil {
		return "", err
	}
	list.Args = append(list.Args, "runtime")
	archive, err := output(list)
	if err != nil {
		return "", err
	}
	format := fmt.Sprintf(`-f=packagefile {{.ImportPath}}={{if eq .ImportPath "runtime"}}%s{{else}}{{.Export}}{{end}}`, archive)
	packages, err := output(p.goCommand(ctx, source, "list", "-export", "-deps", format, p.pkg))
	if err != nil {
		return "", err
	}
	packages = strings.Replace(packages, "packagefile unsafe=\n", "", 1) // It has no archive.
	// The archive is named after its content. So the linker's flags change with the patches, and
	// "go build" knows whether the binary is up to date.
	path = filepath.Join(dir, filepath.Base(archive)+".importcfg")
	return path, os.WriteFile(path, []byte(packages), 0o644)
}

func output(cmd *exec.Cmd) (string, error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%w\n%s", err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}
