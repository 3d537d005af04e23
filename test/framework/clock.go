// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package framework

import (
	"encoding/binary"
	"errors"
	"os"
	"time"
)

// ClockEnv is the environment variable that holds the path of a node's clock file. The file
// contains the wall clock offset in nanoseconds, as eight bytes in native byte order. The process
// maps the file into memory, so a write to it makes the clock jump. The monotonic clock is
// unaffected, as when an operator sets the system time.
const ClockEnv = "DEUCALION_TEST_CLOCK"

// skewed is a source file that is added to package time in the binary under test, along with one
// line in time.Now. A statically linked binary reads the time from the vDSO, which neither a
// preloaded library nor a tracer can intercept.
const skewed = `package time

import (
	"sync/atomic"
	"syscall"
	"unsafe"
)

var testClock = openTestClock()

func openTestClock() *int64 {
	path, ok := syscall.Getenv("` + ClockEnv + `")
	if !ok {
		return nil
	}
	fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		panic("` + ClockEnv + `: " + err.Error())
	}
	page, err := syscall.Mmap(fd, 0, 8, syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		panic("` + ClockEnv + `: " + err.Error())
	}
	return (*int64)(unsafe.Pointer(&page[0]))
}

func testSkew(sec int64, nsec int32) (int64, int32) {
	if testClock == nil {
		return sec, nsec
	}
	ns := sec*1e9 + int64(nsec) + atomic.LoadInt64(testClock)
	return ns / 1e9, int32(ns % 1e9)
}
`

// nowHead is the beginning of time.Now.
const nowHead = "func Now() Time {\n\tsec, nsec, mono := runtimeNow()\n"

// adjustableClock makes a program read ClockEnv.
var adjustableClock = []patch{
	{"time/time.go", nowHead, nowHead + "\tsec, nsec = testSkew(sec, nsec)\n"},
	{"time/test_skew.go", "", skewed},
}

// SetClock sets the clock offset of the processes that map file to d.
func SetClock(file string, d time.Duration) error {
	// Never truncate the file, because it is mapped.
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	var b [8]byte
	binary.NativeEndian.PutUint64(b[:], uint64(d.Nanoseconds()))
	_, err = f.WriteAt(b[:], 0)
	return errors.Join(err, f.Close())
}
