// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scheduler

import (
	"fmt"
	"io/fs"
	"iter"
	"math"
	"os"
	"path"
	"runtime"
	"slices"
	"strings"
	"time"
)

// recountInterval is how often the CPUs are counted, because a quota can change at run time.
const recountInterval = 10 * time.Second

// CPUs returns the number of CPUs that the process can keep busy. That is less than GOMAXPROCS
// under a quota of up to one CPU, because Go does not set GOMAXPROCS below 2.
func CPUs() int { return min(runtime.GOMAXPROCS(0), quotaCPUs(os.DirFS("/"))) }

// quotaCPUs returns the lowest CPU quota of the process's cgroup and its parents, rounded up. It
// returns math.MaxInt if it finds none.
func quotaCPUs(root fs.FS) int {
	cpus := math.MaxInt
	for g := range cpuGroups(root) {
		limit := g.read("cpu.max")
		if g.isV1 {
			limit = strings.TrimSpace(g.read("cpu.cfs_quota_us")) + " " + g.read("cpu.cfs_period_us")
		}
		var quota, period int
		if _, err := fmt.Sscan(limit, &quota, &period); err == nil && quota > 0 && period > 0 {
			cpus = min(cpus, (quota+period-1)/period)
		}
	}
	return cpus
}

// cpuGroup is a cgroup that may have a CPU quota.
type cpuGroup struct {
	root fs.FS
	dir  string
	isV1 bool
}

func (g cpuGroup) read(name string) string {
	text, _ := fs.ReadFile(g.root, path.Join(g.dir, name)) // A missing file sets no quota.
	return string(text)
}

// cpuGroups yields the process's cgroup and its parents.
func cpuGroups(root fs.FS) iter.Seq[cpuGroup] {
	return func(yield func(cpuGroup) bool) {
		for line := range strings.Lines(cpuGroup{root: root, dir: "proc/self"}.read("cgroup")) {
			fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
			if len(fields) < 3 || fields[1] != "" && !slices.Contains(strings.Split(fields[1], ","), "cpu") {
				continue
			}
			mount, isV1 := "sys/fs/cgroup", fields[1] != ""
			if isV1 {
				mount = "sys/fs/cgroup/cpu"
			}
			// In a container, the mount point may be the process's own group, so the walk includes it.
			for group := path.Clean("/" + fields[2]); ; group = path.Dir(group) {
				if !yield(cpuGroup{root, path.Join(mount, group), isV1}) {
					return
				}
				if group == "/" {
					break
				}
			}
		}
	}
}
