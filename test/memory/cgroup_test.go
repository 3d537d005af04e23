// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memory_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/test/local"
)

// cgroup is the directory of a control group with a memory limit.
type cgroup string

// hasCgroups reports whether servers run in cgroups.
var hasCgroups = sync.OnceValue(func() bool {
	if os.Getenv("DEUCALION_MEMORY_NO_CGROUP") == "1" {
		return false
	}
	g, err := newCgroup(100)
	if err != nil {
		return false
	}
	// Moving a process needs other permissions than creating the cgroup.
	probe := g.command()
	return errors.Join(exec.Command(probe[0], append(probe[1:], "true")...).Run(), g.remove()) == nil
})

// newCgroup creates a cgroup next to or below that of this process.
func newCgroup(limitMiB int) (cgroup, error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return "", err
	}
	var unified string
	for line := range strings.Lines(string(own)) {
		switch fields := strings.SplitN(strings.TrimSpace(line), ":", 3); fields[1] {
		case "memory":
			parent := filepath.Join("/sys/fs/cgroup/memory", fields[2])
			return createCgroup(parent, "memory.limit_in_bytes", "memory.swappiness", limitMiB)
		case "":
			// In cgroup v2, only the root can have both processes and children with a limit.
			unified = filepath.Dir(fields[2])
		}
	}
	return createCgroup(filepath.Join("/sys/fs/cgroup", unified), "memory.max", "memory.swap.max", limitMiB)
}

func createCgroup(parent, limitFile, swapFile string, limitMiB int) (cgroup, error) {
	dir, err := os.MkdirTemp(parent, "deucalion-test-")
	if err != nil {
		return "", err
	}
	g := cgroup(dir)
	if err := g.set(limitFile, limitMiB<<20); err != nil {
		return "", errors.Join(err, g.remove())
	}
	// The file is missing if the kernel does not account for swap.
	if err := g.set(swapFile, 0); err != nil && !errors.Is(err, os.ErrNotExist) {
		return "", errors.Join(err, g.remove())
	}
	return g, nil
}

// set writes to a control file. It never creates the file, so it fails outside a cgroup file system.
func (g cgroup) set(name string, value int) error {
	f, err := os.OpenFile(filepath.Join(string(g), name), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(strconv.Itoa(value))
	return errors.Join(err, f.Close())
}

// command returns a command prefix that runs a program in g. The program must be in g from the
// start, because both servers derive GOMEMLIMIT from their cgroup.
func (g cgroup) command() []string {
	return []string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, string(g)}
}

// remove deletes g, which stays busy for a moment after its last process has exited.
func (g cgroup) remove() error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return local.Poll(ctx, func(context.Context) error { return os.Remove(string(g)) })
}
