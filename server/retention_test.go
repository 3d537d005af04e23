// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/server/reload"
)

func TestRetention(t *testing.T) {
	const day = 24 * time.Hour
	for name, tc := range map[string]struct {
		cfg  StorageConfig
		want reload.Retention
		text string
	}{
		"neither":   {StorageConfig{}, reload.Retention{Time: 15 * day, Size: 0}, "15d"},
		"time":      {StorageConfig{RetentionTime: 30 * day}, reload.Retention{Time: 30 * day, Size: 0}, "30d"},
		"size":      {StorageConfig{RetentionSize: 512 << 20}, reload.Retention{Time: 0, Size: 512 << 20}, "512MiB"},
		"both":      {StorageConfig{RetentionTime: day, RetentionSize: 1 << 30}, reload.Retention{Time: day, Size: 1 << 30}, "1d or 1GiB"},
		"very long": {StorageConfig{RetentionTime: 200 * 365 * day}, reload.Retention{Time: 200 * 365 * day, Size: 0}, "200y"},
		"overflow":  {StorageConfig{RetentionTime: math.MinInt64}, reload.Retention{Time: reload.MaxRetention, Size: 0}, "100y"},
	} {
		require.Equal(t, tc.want, tc.cfg.retention(), name)
		require.Equal(t, tc.text, tc.cfg.retention().String(), name)
	}
}

// The retention in the configuration file takes precedence over the flags, as in Prometheus.
func TestConfigRetention(t *testing.T) {
	cfg := Config{Storage: StorageConfig{RetentionTime: 30 * 24 * time.Hour, RetentionSize: 1 << 30}}
	for text, want := range map[string]reload.Retention{
		"": {Time: 30 * 24 * time.Hour, Size: 1 << 30},
		"storage: {tsdb: {out_of_order_time_window: 1m}}":         {Time: 30 * 24 * time.Hour, Size: 1 << 30},
		"storage: {tsdb: {retention: {time: 1d}}}":                {Time: 24 * time.Hour, Size: 0},
		"storage: {tsdb: {retention: {size: 5GB}}}":               {Time: 0, Size: 5 << 30},
		"storage: {tsdb: {retention: {time: 0s}}}":                {Time: 0, Size: 0}, // unlimited
		"storage: {tsdb: {retention: {}}}":                        {Time: 0, Size: 0},
		"storage: {tsdb: {retention: }}":                          {Time: 30 * 24 * time.Hour, Size: 1 << 30},
		"storage: {tsdb: {retention: {time: 2d, size: 512MB}}}":   {Time: 48 * time.Hour, Size: 512 << 20},
		"storage: {tsdb: {retention: {size: 1B, percentage: 1}}}": {Time: 0, Size: -1},
	} {
		c, err := load(t, text, cfg)
		require.NoError(t, err, text)
		got := c.Retention(t.TempDir())
		if want.Size < 0 {
			require.Greater(t, got.Size, int64(1<<20), "a percentage of the file system")
			want.Size = got.Size
		}
		require.Equal(t, want, got, text)
	}
}
