// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package health_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/health"
)

func TestReachability(t *testing.T) {
	reaches := health.Fitness{Healthy: []health.Reason{health.Clock}}
	fails := health.Fitness{Healthy: reaches.Healthy, CannotReach: []string{"self"}}
	for name, c := range map[string]struct {
		others []health.Fitness
		want   health.State
	}{
		"single node":              {nil, health.Unknown},
		"empty reports":            {[]health.Fitness{{}, {}}, health.Unknown},
		"only witness":             {[]health.Fitness{fails}, health.Unknown},
		"one broken link":          {[]health.Fitness{fails, reaches}, health.Healthy},
		"both peers":               {[]health.Fitness{fails, fails}, health.Degraded},
		"two broken links of four": {[]health.Fitness{fails, fails, reaches, reaches}, health.Healthy},
		"three of four":            {[]health.Fitness{fails, fails, fails, reaches}, health.Degraded},
	} {
		voters := map[string]health.Fitness{}
		for i, r := range c.others {
			voters[fmt.Sprint(i)] = r
		}
		require.Equal(t, c.want, health.Reachability("self", voters).State, name)
	}
}

func TestFsync(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		own, other health.Latency
		want       health.State
		wantsWrite bool
	}{
		"no writes yet":     {other: health.Latency{Typical: ms}},
		"below the floor":   {health.Latency{Typical: 90 * ms}, health.Latency{Typical: ms}, health.Healthy, false},
		"all are slow":      {health.Latency{Typical: 900 * ms}, health.Latency{Typical: 400 * ms}, health.Healthy, false},
		"all became slow":   {health.Latency{Typical: 900 * ms}, health.Latency{Typical: ms, Last: 900 * ms}, health.Healthy, false},
		"one slow write":    {health.Latency{Typical: ms, Last: 900 * ms}, health.Latency{Typical: ms}, health.Healthy, true},
		"slow":              {health.Latency{Typical: 200 * ms}, health.Latency{Typical: ms}, health.Degraded, true},
		"other is outdated": {health.Latency{Typical: 200 * ms}, health.Latency{Typical: ms, Age: time.Minute}, health.Unknown, false},
	} {
		result, wantsWrite := health.Fsync(c.own, map[string]health.Fitness{"other": {Fsync: c.other}})
		require.Equal(t, c.want, result.State, name)
		require.Equal(t, c.wantsWrite, wantsWrite, name)
	}
}

func TestDebounce(t *testing.T) {
	// One letter per second: Unknown, Healthy or Degraded.
	const states = "UHD"
	for _, c := range []struct{ name, in, want string }{
		{"single failure", "HDHHHHH", "HUUUUHH"},
		{"lasting fault", "DDDDHHHH", "UUDDDDDH"},
		{"intermittent fault", "DHDHHDHD", "UUDDDDDD"},
		{"missing reports", "DDDUUUUUUDH", "UUDDDDDDDDD"},
		{"reports stay missing", "DDDUUUUUUUUUUU", "UUDDDDDDDDDDDU"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var next health.Result
			check := health.Debounce(func() health.Result { return next })
			var got []byte
			for _, letter := range c.in {
				next.State = health.State(strings.IndexRune(states, letter))
				got = append(got, states[check().State])
				time.Sleep(time.Second)
			}
			require.Equal(t, c.want, string(got), c.name)
		})
	}
}
