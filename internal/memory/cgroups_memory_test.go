// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memory

import (
	"errors"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

func TestMemoryHigh(t *testing.T) {
	const (
		hardLimit = 8000
		service   = "0::/db.slice/node.service\n"
		own       = "db.slice/node.service/memory.high"
		slice     = "db.slice/memory.high"
	)
	type files = map[string]string
	for name, c := range map[string]struct {
		cgroup string
		files  files
		want   uint64
	}{
		"no cgroups":              {"", nil, hardLimit},
		"not set":                 {service, files{own: "max", slice: "max"}, hardLimit},
		"on the service":          {service, files{own: "2000", slice: "max"}, 2000},
		"on the slice":            {service, files{own: "max", slice: "3000"}, 3000},
		"lower on the slice":      {service, files{own: "4000", slice: "3000"}, 3000},
		"lower on the service":    {service, files{own: "2000", slice: "3000"}, 2000},
		"no controller below":     {service, files{slice: "3000"}, 3000},
		"above the hard limit":    {service, files{own: "9000"}, hardLimit},
		"on another service":      {service, files{"db.slice/other.service/memory.high": "1000"}, hardLimit},
		"container":               {"0::/\n", files{"memory.high": "2000"}, 2000},
		"container with the path": {"0::/docker/a\n", files{"memory.high": "2000"}, 2000},
		"v1":                      {"4:memory:/a\n0::/\n", files{"memory/a/memory.soft_limit_in_bytes": "1000"}, hardLimit},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.cgroup)}}
		for file, text := range c.files {
			root["sys/fs/cgroup/"+file] = &fstest.MapFile{Data: []byte(text + "\n")}
		}
		got, err := CapAtMemoryHigh(root, func() (uint64, error) { return hardLimit, nil })()
		require.NoError(t, err, name)
		require.Equal(t, c.want, got, name)
	}
}

// memory.high applies without a hard limit too, and can be set while the process runs.
func TestMemoryHighWithoutHardLimit(t *testing.T) {
	errNoLimit := errors.New("no limit")
	root := fstest.MapFS{"proc/self/cgroup": {Data: []byte("0::/\n")}}
	limit := CapAtMemoryHigh(root, func() (uint64, error) { return 0, errNoLimit })
	_, err := limit()
	require.ErrorIs(t, err, errNoLimit)

	root["sys/fs/cgroup/memory.high"] = &fstest.MapFile{Data: []byte("2000\n")}
	got, err := limit()
	require.NoError(t, err)
	require.EqualValues(t, 2000, got)
}
