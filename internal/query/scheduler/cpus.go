// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scheduler

import (
	"fmt"
	"io/fs"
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
	read := func(dir, name string) string {
		text, _ := fs.ReadFile(root, path.Join(dir, name)) // A missing file sets no quota.
		return string(text)
	}
	cpus := math.MaxInt
	for line := range strings.Lines(read("proc/self", "cgroup")) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(fields) < 3 || fields[1] != "" && !slices.Contains(strings.Split(fields[1], ","), "cpu") {
			continue
		}
		// In a container, the mount point may be the process's own group, so the walk includes it.
		for group := path.Clean("/" + fields[2]); ; group = path.Dir(group) {
			limit := read(path.Join("sys/fs/cgroup", group), "cpu.max")
			if v1 := path.Join("sys/fs/cgroup/cpu", group); fields[1] != "" {
				limit = strings.TrimSpace(read(v1, "cpu.cfs_quota_us")) + " " + read(v1, "cpu.cfs_period_us")
			}
			var quota, period int
			if _, err := fmt.Sscan(limit, &quota, &period); err == nil && quota > 0 && period > 0 {
				cpus = min(cpus, (quota+period-1)/period)
			}
			if group == "/" {
				break
			}
		}
	}
	return cpus
}
