// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build faults

package failpoint

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// armed is the action that an enabled failpoint takes the nth time it is reached.
type armed struct {
	kill  bool
	sleep time.Duration
	nth   int64
	seen  atomic.Int64
}

// points parses DEUCALION_FAULT once. It is global because the environment variable is the only way
// to configure failpoints.
var points = sync.OnceValue(func() map[Name]*armed {
	out := map[Name]*armed{}
	spec := os.Getenv("DEUCALION_FAULT")
	if spec == "" {
		return out
	}
	for item := range strings.SplitSeq(spec, ",") {
		name, a, err := parse(item)
		if err != nil {
			fmt.Fprintf(os.Stderr, "DEUCALION_FAULT: %v\n", err)
			os.Exit(2)
		}
		out[name] = a
	}
	return out
})

func parse(item string) (Name, *armed, error) {
	name, action, ok := strings.Cut(item, "=")
	if !ok || !slices.Contains(All(), Name(name)) {
		return "", nil, fmt.Errorf("%q: want one of %v, followed by =kill or =sleep:DURATION and optionally @N", item, All())
	}
	action, nth, counted := strings.Cut(action, "@")
	a := &armed{kill: action == "kill", nth: 1}
	var err error
	if counted {
		if a.nth, err = strconv.ParseInt(nth, 10, 64); err != nil || a.nth < 1 {
			return "", nil, fmt.Errorf("%q: @%s is not a positive integer", item, nth)
		}
	}
	if !a.kill {
		d, ok := strings.CutPrefix(action, "sleep:")
		if a.sleep, err = time.ParseDuration(d); !ok || err != nil {
			return "", nil, fmt.Errorf("%q: unknown action", item)
		}
	}
	return Name(name), a, nil
}

// Point runs the action that DEUCALION_FAULT configures for the failpoint n, if any.
func Point(n Name) {
	a := points()[n]
	if a == nil || a.seen.Add(1) != a.nth {
		return
	}
	fmt.Fprintf(os.Stderr, "fault point %s reached\n", n)
	if a.kill {
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		select {} // Block until the signal is delivered.
	}
	time.Sleep(a.sleep)
}

// CrashOn crashes the process if the operation matches DEUCALION_DEADLY. That variable has three
// space-separated fields: "panic" or "kill", the kind of the operation, and a substring of its
// name. The panic is raised in a new goroutine so that it cannot be recovered.
func CrashOn(kind, name string) {
	how, work, _ := strings.Cut(os.Getenv("DEUCALION_DEADLY"), " ")
	of, part, ok := strings.Cut(work, " ")
	if !ok || of != kind || !strings.Contains(name, part) {
		return
	}
	if how == "kill" {
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL) // never fails
	}
	go panic("injected crash: " + kind + " " + name)
	select {}
}
