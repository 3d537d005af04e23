// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package health

import (
	"errors"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"
)

const (
	// Log writes are slow if they take at least slowFsyncFloor and slowFsyncRatio times as long as
	// on another voter.
	slowFsyncFloor = 100 * time.Millisecond
	slowFsyncRatio = 5
	// maxFsyncSkew is how much older another voter's measurement may be. A voter that receives no
	// entries would otherwise look fast after all disks have become slow.
	maxFsyncSkew = 10 * time.Second

	// spareDescriptors is the number of files that a healthy process can still open. It is more
	// than one because a process at its limit keeps freeing single descriptors.
	spareDescriptors = 4

	// See Debounce.
	debounceOnset   = 2 * time.Second
	debounceGap     = 3 * time.Second
	debounceUnknown = 10 * time.Second
)

// Reachability checks whether the other voters, whose recent reports are given, can connect to the
// node self. It takes most of them, and at least two, to blame this node, because a single broken
// link may be the fault of either end.
func Reachability(self string, voters map[string]Fitness) Result {
	var failing []string
	witnesses := 0
	for id, r := range voters {
		if len(r.Healthy)+len(r.Unfit) > 0 { // An empty report says nothing.
			witnesses++
		}
		if slices.Contains(r.CannotReach, self) {
			failing = append(failing, id)
		}
	}
	switch {
	case len(failing) >= 2 && 2*len(failing) > witnesses:
		slices.Sort(failing)
		return Degradedf("nodes %s cannot connect to this node's cluster port; check its firewall and its advertised address",
			strings.Join(failing, ", "))
	case witnesses > len(failing):
		return OK()
	}
	return Result{}
}

// Fsync compares a node's log writes with those of the fastest other voter. wantsWrite is true if
// the writes are slow or may have just become slow.
func Fsync(own Latency, voters map[string]Fitness) (_ Result, wantsWrite bool) {
	var fastest time.Duration
	for _, r := range voters {
		// The latest write counts too, because all disks may have just become slow, and the other voter
		// may be one write behind.
		l := r.Fsync
		if d := max(l.Typical, l.Last); d > 0 && l.Age <= own.Age+maxFsyncSkew && (fastest == 0 || d < fastest) {
			fastest = d
		}
	}
	limit := max(slowFsyncFloor, slowFsyncRatio*fastest)
	switch {
	case own.Typical == 0, fastest == 0 && own.Typical >= limit:
		return Result{}, false
	case own.Typical >= limit:
		return Degradedf("a write to the Raft log takes %s, but %s on the fastest other voter; check the disk and the CPU limit",
			own.Typical.Round(time.Millisecond), fastest.Round(10*time.Microsecond)), true
	}
	return OK(), fastest > 0 && own.Last >= limit
}

// CheckFileDescriptors checks whether the process can still open files and connections.
func CheckFileDescriptors() Result {
	for range spareDescriptors {
		// os.Open would take several more system calls, and this check runs every second.
		fd, err := syscall.Open(os.DevNull, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
		switch {
		case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE):
			return Degradedf("out of file descriptors; raise the limit on open files")
		case err != nil:
			return Result{}
		}
		defer syscall.Close(fd) //nolint:errcheck // Nothing was written.
	}
	return OK()
}

// Throttle returns a check that reuses a passing result of check for the given time.
func Throttle(interval time.Duration, check Check) Check {
	var (
		checked time.Time
		result  Result
	)
	return func() Result {
		if result.State == Degraded || time.Since(checked) >= interval {
			checked, result = time.Now(), check()
		}
		return result
	}
}

// Debounce returns a check that is degraded once the failures of check have spanned 2 s, and until
// it passes at least 3 s after the last failure. That hides single failures, and makes an
// intermittent fault count as one lasting condition. Unknown results prolong the condition for up
// to 10 s, because a struggling node often misses the reports of its peers.
func Debounce(check Check) Check {
	var (
		first, last time.Time // The failures of the current episode, or zero.
		failure     Result
	)
	return func() Result {
		result, now := check(), time.Now()
		gap := debounceGap
		if result.State != Healthy && last.Sub(first) >= debounceOnset {
			gap = debounceUnknown
		}
		if now.Sub(last) > gap {
			first, last = time.Time{}, time.Time{}
		}
		if result.State == Degraded {
			if last, failure = now, result; first.IsZero() {
				first = now
			}
		}
		switch {
		case first.IsZero():
			return result
		case last.Sub(first) >= debounceOnset:
			return failure
		}
		return Result{}
	}
}
