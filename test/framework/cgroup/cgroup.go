// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package cgroup runs programs under a memory limit or a CPU quota, with cgroup v1 or v2.
package cgroup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	mountPoint = "/sys/fs/cgroup"
	// periodMicros is the period of a CPU quota. It is the default of the kernel and of Kubernetes.
	periodMicros = 100_000
)

// Group is a control group next to or below that of this process.
type Group struct {
	dir string
	v2  bool
}

// WithMemory creates a group with a memory limit and without swap. It fails if cgroups are
// unavailable or this process may not use them.
func WithMemory(limitMiB int) (*Group, error) {
	return create("memory", func(g *Group) error {
		limitFile, swapFile := "memory.limit_in_bytes", "memory.swappiness"
		if g.v2 {
			limitFile, swapFile = "memory.max", "memory.swap.max"
		}
		if err := g.set(limitFile, strconv.Itoa(limitMiB<<20)); err != nil {
			return err
		}
		// The file is missing if the kernel does not account for swap.
		if err := g.set(swapFile, "0"); !errors.Is(err, os.ErrNotExist) {
			return err
		}
		return nil
	})
}

// WithCPU is like WithMemory for a group with a CPU quota.
func WithCPU(millicores int) (*Group, error) {
	return create("cpu", func(g *Group) error { return g.SetCPU(millicores) })
}

// SetCPU changes the quota of a group from WithCPU. The kernel's minimum is 10 millicores.
func (g *Group) SetCPU(millicores int) error {
	quota := millicores * periodMicros / 1000
	if g.v2 {
		return g.set("cpu.max", fmt.Sprint(quota, periodMicros))
	}
	return g.set("cpu.cfs_quota_us", strconv.Itoa(quota))
}

func create(controller string, limit func(*Group) error) (*Group, error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, err
	}
	parent, v2 := parentOf(string(own), controller)
	dir, err := os.MkdirTemp(parent, "deucalion-test-")
	if err != nil {
		return nil, err
	}
	g := &Group{dir, v2}
	if err = limit(g); err == nil {
		err = g.probe()
	}
	if err != nil {
		return nil, errors.Join(err, g.Remove())
	}
	return g, nil
}

// parentOf returns the directory for a new group, given the content of /proc/self/cgroup.
func parentOf(own, controller string) (dir string, v2 bool) {
	for line := range strings.Lines(own) {
		switch fields := strings.SplitN(strings.TrimSpace(line), ":", 3); {
		case len(fields) < 3:
		case slices.Contains(strings.Split(fields[1], ","), controller):
			return filepath.Join(mountPoint, controller, fields[2]), false
		case fields[1] == "":
			// In cgroup v2, only the root can have both processes and children with a limit.
			dir = filepath.Dir(fields[2])
		}
	}
	return filepath.Join(mountPoint, dir), true
}

// probe runs a process in g, because that needs other permissions than creating the group.
func (g *Group) probe() error {
	command := append(g.Command(), "true")
	if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("move a process to %s: %w: %s", g.dir, err, out)
	}
	return nil
}

// set writes to a control file. It never creates the file, so it fails outside a cgroup file system.
func (g *Group) set(name, value string) error {
	f, err := os.OpenFile(filepath.Join(g.dir, name), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(value)
	return errors.Join(err, f.Close())
}

// Command returns a command prefix that runs a program in g. A server must be in g from the start,
// because it derives GOMEMLIMIT and GOMAXPROCS from its cgroup.
func (g *Group) Command() []string {
	return []string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, g.dir}
}

// Remove deletes g, which stays busy for a moment after its last process has exited.
func (g *Group) Remove() error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return local.Poll(ctx, func(context.Context) error { return os.Remove(g.dir) })
}
