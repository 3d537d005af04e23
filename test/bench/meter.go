// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Meter measures the resources that a set of processes and directories use during a load.
type Meter struct {
	PIDs map[string]int    // Process IDs by name.
	Dirs map[string]string // Directory paths by name.

	before map[string]Usage
}

// Start records the resource usage before the load.
func (a *Meter) Start() error {
	var err error
	a.before, err = a.usages()
	return err
}

func (a *Meter) usages() (map[string]Usage, error) {
	out := map[string]Usage{}
	for name, pid := range a.PIDs {
		u, err := ReadUsage(pid)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		out[name] = u
	}
	return out, nil
}

// Cost is the resource usage of one process or directory during a load.
type Cost struct {
	Name          string
	CPUPerMillion float64 // CPU seconds per million acknowledged samples.
	RSS, Peak     int64   // Current and peak resident memory, in bytes.
	Disk          Disk    // Size of the directory with the same name, or zero if there is none.
	DiskPerSample float64 // Allocated bytes per acknowledged sample.
}

// Stop returns the costs since Start, sorted by name. samples is the number of acknowledged
// samples.
func (a *Meter) Stop(samples int) ([]Cost, error) {
	after, err := a.usages()
	if err != nil {
		return nil, err
	}
	costs := map[string]*Cost{}
	for name, u := range after {
		cpu := u.CPU - a.before[name].CPU
		costs[name] = &Cost{Name: name, CPUPerMillion: cpu.Seconds() / float64(max(samples, 1)) * 1e6, RSS: u.RSS, Peak: u.Peak}
	}
	for name, dir := range a.Dirs {
		c := costs[name]
		if c == nil {
			c = &Cost{Name: name}
			costs[name] = c
		}
		if c.Disk, err = ReadDisk(dir); err != nil {
			return nil, err
		}
		c.DiskPerSample = float64(c.Disk.Allocated) / float64(max(samples, 1))
	}
	out := make([]Cost, 0, len(costs))
	for _, name := range slices.Sorted(maps.Keys(costs)) {
		out = append(out, *costs[name])
	}
	return out, nil
}

// FormatCosts formats costs as a table.
func FormatCosts(costs []Cost) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%-28s %14s %10s %10s %12s %12s %12s\n",
		"", "CPU-s/M smpl", "RSS MiB", "peak MiB", "disk MiB", "length MiB", "disk B/smpl")
	for _, c := range costs {
		fmt.Fprintf(&b, "%-28s %14.3f %10.1f %10.1f %12.1f %12.1f %12.2f\n", c.Name, c.CPUPerMillion,
			MiB(c.RSS), MiB(c.Peak), MiB(c.Disk.Allocated), MiB(c.Disk.Apparent), c.DiskPerSample)
	}
	return b.String()
}

// MiB converts bytes to mebibytes.
func MiB(bytes int64) float64 { return float64(bytes) / (1 << 20) }
