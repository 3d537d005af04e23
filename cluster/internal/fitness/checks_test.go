// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fitness_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/internal/fitness"
	"github.com/deucaliondb/deucalion/internal/coordination/health"
)

func TestReachability(t *testing.T) {
	reaches := fitness.Report{Healthy: []health.Reason{health.Clock}}
	fails := fitness.Report{Healthy: reaches.Healthy, CannotReach: []string{"self"}}
	for name, c := range map[string]struct {
		others []fitness.Report
		want   health.State
	}{
		"single node":              {nil, health.Unknown},
		"empty reports":            {[]fitness.Report{{}, {}}, health.Unknown},
		"only witness":             {[]fitness.Report{fails}, health.Unknown},
		"one broken link":          {[]fitness.Report{fails, reaches}, health.Healthy},
		"both peers":               {[]fitness.Report{fails, fails}, health.Degraded},
		"two broken links of four": {[]fitness.Report{fails, fails, reaches, reaches}, health.Healthy},
		"three of four":            {[]fitness.Report{fails, fails, fails, reaches}, health.Degraded},
	} {
		voters := map[string]fitness.Report{}
		for i, r := range c.others {
			voters[fmt.Sprint(i)] = r
		}
		require.Equal(t, c.want, fitness.Reachability("self", voters).State, name)
	}
}

func TestFsync(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		own, other fitness.Latency
		want       health.State
		wantsWrite bool
	}{
		"no writes yet":     {other: fitness.Latency{Typical: ms}},
		"below the floor":   {fitness.Latency{Typical: 90 * ms}, fitness.Latency{Typical: ms}, health.Healthy, false},
		"all are slow":      {fitness.Latency{Typical: 900 * ms}, fitness.Latency{Typical: 400 * ms}, health.Healthy, false},
		"all became slow":   {fitness.Latency{Typical: 900 * ms}, fitness.Latency{Typical: ms, Last: 900 * ms}, health.Healthy, false},
		"one slow write":    {fitness.Latency{Typical: ms, Last: 900 * ms}, fitness.Latency{Typical: ms}, health.Healthy, true},
		"slow":              {fitness.Latency{Typical: 200 * ms}, fitness.Latency{Typical: ms}, health.Degraded, true},
		"other is outdated": {fitness.Latency{Typical: 200 * ms}, fitness.Latency{Typical: ms, Age: time.Minute}, health.Unknown, false},
	} {
		result, wantsWrite := fitness.Fsync(c.own, map[string]fitness.Report{"other": {Fsync: c.other}})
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
			check := fitness.Debounce(func() health.Result { return next })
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
