// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLimitsCheck(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Now()
	// series returns consecutive blocks of 100 bytes between two ages.
	series := func(oldest, newest, span time.Duration) (all []Meta) {
		for age := oldest; age > newest; age -= span {
			b := Meta{MinTime: now.Add(-age).UnixMilli(), MaxTime: now.Add(-max(age-span, newest)).UnixMilli(), Bytes: 100}
			b.Compaction.Sources = []string{age.String()}
			all = append(all, b)
		}
		return all
	}
	downsampled := func(blocks []Meta) []Meta {
		for i := range blocks {
			blocks[i].Thanos.Downsample.Resolution = 300_000
		}
		return blocks
	}
	fromFile := func(blocks []Meta) []Meta {
		blocks[0].FromFile = true
		return blocks
	}
	unset := Limits{Local: DefaultRetention, Cutoff: math.MinInt64}
	chosen := Limits{Local: DefaultRetention, Cutoff: math.MinInt64, Chosen: true}
	for name, tc := range map[string]struct {
		limits Limits
		blocks []Meta
		want   string
	}{
		"long history":           {unset, series(90*day, 0, 5*day), "default retention"},
		"one long block":         {unset, series(90*day, 0, 90*day), "default retention"},
		"one day too many":       {unset, series(16*day, 0, 2*time.Hour), "default retention"},
		"stopped a week ago":     {unset, series(22*day, 7*day, day), "default retention"},
		"three old days":         {unset, series(16*day, 13*day, 2*time.Hour), "default retention"},
		"usual Prometheus":       {unset, series(15*day+20*time.Hour, 0, 18*time.Hour), ""},
		"stopped last night":     {unset, series(16*day+8*time.Hour, 12*time.Hour, 18*time.Hour), ""},
		"file of 16 days":        {unset, fromFile(series(16*day, 0, 16*day)), "default retention"},
		"export of 15 days":      {unset, fromFile(series(15*day+5*time.Hour, 5*time.Hour, 15*day)), ""},
		"chosen default":         {chosen, series(90*day, 0, 5*day), ""},
		"other retention":        {Limits{Local: 7 * day}, series(90*day, 0, 5*day), ""},
		"bucket":                 {Limits{Local: DefaultRetention, Bucket: true}, series(900*day, 800*day, 5*day), ""},
		"old fixture":            {unset, series(900*day, 899*day, day), "retention.time=100y"},
		"old fixture, chosen":    {chosen, series(900*day, 899*day, day), "retention.time=100y"},
		"beyond the bucket":      {Limits{Local: day, InBucket: 30 * day, Bucket: true}, series(50*day, 40*day, day), "--objstore.retention"},
		"too large":              {Limits{SizeBytes: 250}, series(3*day, 0, day), "retention.size"},
		"expired bytes":          {Limits{Local: 2 * day, SizeBytes: 250}, series(9*day, 0, day), ""},
		"size limit reached":     {Limits{SizeBytes: 1000, Cutoff: now.Add(-day).UnixMilli()}, series(3*day, 0, day), "retention.size"},
		"downsampled and raw":    {unset, append(series(3*day, 0, day), downsampled(series(3*day, 0, day))...), ""},
		"only downsampled":       {unset, append(series(2*day, 0, day), downsampled(series(3*day, 0, day))...), "downsampled"},
		"downsampled, unwanted":  {chosen, append(series(day, 0, day), downsampled(series(90*day, 80*day, day))...), ""},
		"downsampled, no choice": {unset, append(series(day, 0, day), downsampled(series(90*day, 80*day, day))...), "downsampled"},
	} {
		losses, err := tc.limits.Losses(t.Context(), tc.blocks, now)
		_, refused := new(Waivers).Judge(losses...)
		err = errors.Join(err, refused)
		if tc.want == "" {
			require.NoError(t, err, name)
		} else {
			require.ErrorContains(t, err, tc.want, name)
		}
	}
}

func TestEachWaiverAcceptsOneLoss(t *testing.T) {
	now := time.Now()
	ago := func(days int) int64 { return now.AddDate(0, 0, -days).UnixMilli() }
	blocks := []Meta{
		{ULID: "old", MinTime: ago(40), MaxTime: ago(39)},
		{ULID: "large", MinTime: ago(2), MaxTime: ago(1), Bytes: 2000},
		{ULID: "downsampled", MinTime: ago(5), MaxTime: ago(4)},
	}
	blocks[0].Stats.NumSamples = 45
	blocks[1].Stats.NumSamples = 15
	blocks[2].Thanos.Downsample.Resolution = 300_000
	losses, err := Limits{Local: DefaultRetention, SizeBytes: 1000, Cutoff: math.MinInt64}.Losses(t.Context(), blocks, now)
	require.NoError(t, err)
	for given, dropped := range map[Waiver]string{
		WaiverGaps:             "only in 1 block that Thanos has downsampled, such as downsampled",
		WaiverDefaultRetention: "drops 45 of the 60 samples, from ",
		WaiverSizeLimit:        "the blocks have 2.0 KiB and it allows 1000 B",
	} {
		var w Waivers
		*w.ByName()[given] = true
		accepted, refused := w.Judge(losses...)
		require.Len(t, accepted, 1)
		require.Contains(t, accepted[0], dropped)
		for waiver := range w.ByName() {
			require.Equal(t, waiver != given, strings.Contains(refused.Error(), "--"+string(waiver)), "%s in %v", waiver, refused)
		}
	}
}
