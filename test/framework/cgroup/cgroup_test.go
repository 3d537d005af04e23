// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cgroup

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestParentOf(t *testing.T) {
	for name, tc := range map[string]struct {
		own, want string
		v2        bool
	}{
		"v1":                     {"3:cpuset:/x\n1:cpu:/job\n0::/\n", "/sys/fs/cgroup/cpu/job", false},
		"v1 with a shared mount": {"0::/a/b\n4:cpu,cpuacct:/job\n", "/sys/fs/cgroup/cpu/job", false},
		"v2":                     {"0::/system.slice/ci.service\n", "/sys/fs/cgroup/system.slice", true},
		"v2 at the root":         {"0::/\n", "/sys/fs/cgroup", true},
	} {
		t.Run(name, func(t *testing.T) {
			dir, v2 := parentOf(tc.own, "cpu")
			require.Equal(t, tc.want, dir)
			require.Equal(t, tc.v2, v2)
		})
	}
}

// A machine has only one of the two versions, so this test uses plain files.
func TestSetCPU(t *testing.T) {
	for file, want := range map[string]string{"cpu.cfs_quota_us": "13000", "cpu.max": "13000 100000"} {
		g := &Group{dir: t.TempDir(), v2: file == "cpu.max"}
		require.ErrorIs(t, g.SetCPU(130), os.ErrNotExist, "without the controller")
		require.NoError(t, os.WriteFile(filepath.Join(g.dir, file), nil, 0o600))
		require.NoError(t, g.SetCPU(130))
		got, err := os.ReadFile(filepath.Join(g.dir, file))
		require.NoError(t, err)
		require.Equal(t, want, string(got))
	}
}
