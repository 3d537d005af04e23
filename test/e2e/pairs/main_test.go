// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package pairs_test

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/deucaliondb/deucalion/test/framework/harness"
)

var (
	// length is how long a run injects faults.
	length = duration("DEUCALION_DURATION", 25*time.Second)
	// interval is the scrape and evaluation interval. All other durations are scaled to it.
	interval = duration("DEUCALION_PAIRS_INTERVAL", time.Second)
	// every is interval in milliseconds.
	every = interval.Milliseconds()
)

func TestMain(m *testing.M) { harness.Main(m) }

func duration(env string, fallback time.Duration) time.Duration {
	text := os.Getenv(env)
	if text == "" {
		return fallback
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < time.Second {
		fmt.Fprintf(os.Stderr, "%s=%s is not a duration of at least 1s\n", env, text)
		os.Exit(2)
	}
	return d
}

// intervals formats a multiple of the interval as a Prometheus duration.
func intervals(n float64) string { return fmt.Sprintf("%dms", int64(n*float64(every))) }
