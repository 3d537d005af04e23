// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cpu

import (
	"fmt"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestQuotaMeter(t *testing.T) {
	for cgroup, file := range map[string]string{"0::/a/b\n": "a/cpu.stat", "2:cpu,cpuacct:/a\n0::/\n": "cpu/a/cpu.stat"} {
		synctest.Test(t, func(t *testing.T) {
			root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(cgroup)}}
			m := QuotaMeter{root: root}
			after := func(d time.Duration, periods, throttled int) bool {
				time.Sleep(d)
				stat := fmt.Appendf(nil, "usage_usec 5\nnr_periods %d\nnr_throttled %d\nthrottled_usec 9\n", periods, throttled)
				root["sys/fs/cgroup/"+file] = &fstest.MapFile{Data: stat}
				return m.IsExhausted()
			}
			require.False(t, after(0, 100, 100), "the first reading")
			require.True(t, after(time.Second, 110, 109))
			require.True(t, after(time.Millisecond, 111, 109), "too soon for another reading")
			require.False(t, after(time.Second, 120, 112))
			require.False(t, after(time.Second, 120, 112), "idle, or no quota")
			require.False(t, after(time.Minute, 720, 712), "not recent")
		})
	}
}
