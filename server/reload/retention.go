// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"strings"
	"time"

	"github.com/alecthomas/units"
	"github.com/prometheus/common/model"
	promruntime "github.com/prometheus/prometheus/util/runtime"
)

// MaxRetention replaces a retention time that has overflowed.
const MaxRetention = 100 * 365 * 24 * time.Hour

// Retention holds the limits that determine when samples are deleted. 0 disables a limit.
type Retention struct {
	Time time.Duration
	Size int64 // total size of the blocks, in bytes
}

func (r Retention) String() string {
	var parts []string
	if r.Time != 0 {
		parts = append(parts, model.Duration(r.Time).String())
	}
	if r.Size != 0 {
		parts = append(parts, units.Base2Bytes(r.Size).String())
	}
	return strings.Join(parts, " or ")
}

// Retention returns the limits in the configuration file, which default to those of the flags in
// Options.Retention. A percentage refers to the file system that holds dir.
func (c *Config) Retention(dir string) Retention {
	r := c.File.StorageConfig.TSDBConfig.Retention
	out := Retention{Time: c.RetentionTime(), Size: int64(r.Size)}
	if r.Percentage > 0 {
		total := promruntime.FsSize(dir)
		if total > 0 {
			out.Size = int64(float64(total) * r.Percentage / 100)
		}
	}
	return out
}

// RetentionTime returns the Time of Retention.
func (c *Config) RetentionTime() time.Duration {
	age := time.Duration(c.File.StorageConfig.TSDBConfig.Retention.Time)
	if age < 0 { // More than 292 years overflow. Prometheus uses 100 years in that case.
		return MaxRetention
	}
	return age
}
