// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRetention(t *testing.T) {
	const day = 24 * time.Hour
	for name, tc := range map[string]struct {
		cfg  StorageConfig
		want retentionLimits
		text string
	}{
		"neither":   {StorageConfig{}, retentionLimits{15 * day, 0}, "15d"},
		"time":      {StorageConfig{RetentionTime: 30 * day}, retentionLimits{30 * day, 0}, "30d"},
		"size":      {StorageConfig{RetentionSize: 512 << 20}, retentionLimits{0, 512 << 20}, "512MiB"},
		"both":      {StorageConfig{RetentionTime: day, RetentionSize: 1 << 30}, retentionLimits{day, 1 << 30}, "1d or 1GiB"},
		"very long": {StorageConfig{RetentionTime: 200 * 365 * day}, retentionLimits{200 * 365 * day, 0}, "200y"},
		"overflow":  {StorageConfig{RetentionTime: math.MinInt64}, retentionLimits{maxRetention, 0}, "100y"},
	} {
		require.Equal(t, tc.want, tc.cfg.retention(), name)
		require.Equal(t, tc.text, tc.cfg.retention().String(), name)
	}
}

// The retention in the configuration file takes precedence over the flags, as in Prometheus.
func TestConfigRetention(t *testing.T) {
	cfg := Config{Storage: StorageConfig{RetentionTime: 30 * 24 * time.Hour, RetentionSize: 1 << 30}}
	for text, want := range map[string]retentionLimits{
		"": {30 * 24 * time.Hour, 1 << 30},
		"storage: {tsdb: {out_of_order_time_window: 1m}}":         {30 * 24 * time.Hour, 1 << 30},
		"storage: {tsdb: {retention: {time: 1d}}}":                {24 * time.Hour, 0},
		"storage: {tsdb: {retention: {size: 5GB}}}":               {0, 5 << 30},
		"storage: {tsdb: {retention: {time: 0s}}}":                {0, 0}, // unlimited
		"storage: {tsdb: {retention: {}}}":                        {0, 0},
		"storage: {tsdb: {retention: }}":                          {30 * 24 * time.Hour, 1 << 30},
		"storage: {tsdb: {retention: {time: 2d, size: 512MB}}}":   {48 * time.Hour, 512 << 20},
		"storage: {tsdb: {retention: {size: 1B, percentage: 1}}}": {0, -1},
	} {
		c, err := load(t, text, cfg)
		require.NoError(t, err, text)
		got := c.retention(t.TempDir())
		if want.size < 0 {
			require.Greater(t, got.size, int64(1<<20), "a percentage of the file system")
			want.size = got.size
		}
		require.Equal(t, want, got, text)
	}
}
