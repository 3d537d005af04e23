// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cpu

import (
	"fmt"
	"io/fs"
	"math"
	"os"
	"runtime"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/internal/memory"
)

// recountInterval is how often the CPUs are counted, because a quota can change at run time.
const recountInterval = 10 * time.Second

// Count returns the number of CPUs that the process can keep busy. That is less than GOMAXPROCS
// under a quota of up to one CPU, because Go does not set GOMAXPROCS below 2.
func Count() int { return min(runtime.GOMAXPROCS(0), quotaCPUs(os.DirFS("/"))) }

// quotaCPUs returns the lowest CPU quota of the process's cgroup and its parents, rounded up. It
// returns math.MaxInt if it finds none.
func quotaCPUs(root fs.FS) int {
	cpus := math.MaxInt
	for g := range memory.OwnCgroup(root, "cpu") {
		limit := g.Read("cpu.max")
		if g.IsV1 {
			limit = strings.TrimSpace(g.Read("cpu.cfs_quota_us")) + " " + g.Read("cpu.cfs_period_us")
		}
		var quota, period int
		if _, err := fmt.Sscan(limit, &quota, &period); err == nil && quota > 0 && period > 0 {
			cpus = min(cpus, (quota+period-1)/period)
		}
	}
	return cpus
}
