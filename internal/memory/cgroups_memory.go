// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memory

import (
	"io/fs"
	"strconv"
	"strings"
)

// CapAtMemoryHigh returns a function that lowers the result of hardLimit to the lowest memory.high
// of the process's cgroup and its parents. Above memory.high, the kernel throttles the process until
// it misses its deadlines, so the memory beyond that value is of no use to a node.
//
// Each call reads the files again. cgroup v1 has no such limit.
func CapAtMemoryHigh(root fs.FS, hardLimit func() (uint64, error)) func() (uint64, error) {
	return func() (uint64, error) {
		limit, err := hardLimit()
		for g := range OwnCgroup(root, "memory") {
			high, parseErr := strconv.ParseUint(strings.TrimSpace(g.Read("memory.high")), 10, 64)
			isSet := parseErr == nil // Otherwise the file is missing, or says "max".
			if isSet && (err != nil || high < limit) {
				limit, err = high, nil
			}
		}
		return limit, err
	}
}
