// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cpu

// This file measures the CPU time of a goroutine. Unlike elapsed time, that does not grow
// when other work or a CPU limit makes the goroutine wait.

import (
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// Stopwatch is a running measurement.
type Stopwatch struct {
	start time.Duration
	began time.Time
}

// precision is the time below which Stop returns the elapsed time, to save a system call.
const precision = time.Millisecond

// StartStopwatch begins to measure the calling goroutine, which must call Stop exactly once. Go has
// no clock per goroutine, so it occupies a thread until then, which makes every wait more
// expensive.
func StartStopwatch() Stopwatch {
	runtime.LockOSThread()
	return Stopwatch{threadTime(), time.Now()}
}

// Stop returns the CPU time since StartStopwatch, without that of other goroutines.
func (s Stopwatch) Stop() time.Duration {
	defer runtime.UnlockOSThread()
	if elapsed := time.Since(s.began); elapsed > 0 && elapsed < precision {
		return elapsed
	}
	return threadTime() - s.start
}

func threadTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t) // Linux and macOS both have this clock.
	return time.Duration(t.Nano())
}
