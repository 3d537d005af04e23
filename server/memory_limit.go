// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"log/slog"
	"math"
	"os"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/deucaliondb/deucalion/internal/memory"
)

const (
	// usableMemoryShare is the default of --auto-gomemlimit.ratio.
	usableMemoryShare = 0.9
	// heapGrowth is the factor by which the heap grows between garbage collections at the default
	// GOGC. Only GOMEMLIMIT would make the runtime collect earlier.
	heapGrowth = 2
)

// availableMemory returns the memory of the process's cgroup, or else of the machine.
func availableMemory() (uint64, error) {
	hardLimit := memlimit.ApplyFallback(memlimit.FromCgroup, memlimit.FromSystem)
	return memory.CapAtMemoryHigh(os.DirFS("/"), hardLimit)()
}

// deriveMemoryLimit gives the node a memory limit if the process has none, and leaves the Go runtime
// unchanged. The returned function removes that limit.
func deriveMemoryLimit(available func() (uint64, error), logger *slog.Logger) (undo func() error) {
	undo = func() error {
		memory.AssumeLimit(0)
		return nil
	}
	if memory.Limit() != memory.Unlimited {
		return undo
	}
	bytes, err := available()
	if err != nil {
		logger.Warn("The available memory is unknown, so series and queries have no memory limit; set GOMEMLIMIT", "err", err)
		return undo
	}
	limit := int64(math.Round(float64(bytes) * usableMemoryShare / heapGrowth))
	memory.AssumeLimit(limit)
	logger.Info("Derived the memory limit from the available memory; set GOMEMLIMIT to let the node use more of it",
		"limit_bytes", limit, "available_bytes", bytes)
	return undo
}
