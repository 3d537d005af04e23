// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cpu

import (
	"math"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

func TestQuotaCPUs(t *testing.T) {
	for name, c := range map[string]struct {
		cgroup string
		files  map[string]string
		want   int
	}{
		"no cgroups":   {"", nil, math.MaxInt},
		"v2 unlimited": {"0::/\n", map[string]string{"cpu.max": "max 100000\n"}, math.MaxInt},
		"v2 container": {"0::/\n", map[string]string{"cpu.max": "10000 100000\n"}, 1},
		"v2 parent":    {"0::/a/b\n", map[string]string{"a/b/cpu.max": "800000 100000\n", "a/cpu.max": "250000 100000\n"}, 3},
		"v1 unlimited": {"1:cpu:/\n", map[string]string{"cpu/cpu.cfs_quota_us": "-1\n", "cpu/cpu.cfs_period_us": "100000\n"}, math.MaxInt},
		"v1 container": {
			"3:cpuset:/\n2:cpu,cpuacct:/docker/a\n0::/\n",
			map[string]string{"cpu/cpu.cfs_quota_us": "100000\n", "cpu/cpu.cfs_period_us": "100000\n"},
			1,
		},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.cgroup)}}
		for file, text := range c.files {
			root["sys/fs/cgroup/"+file] = &fstest.MapFile{Data: []byte(text)}
		}
		require.Equal(t, c.want, quotaCPUs(root), name)
	}
}
