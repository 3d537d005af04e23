// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package testnode provides nodes for the tests of the monitor packages: a real three-node cluster
// with disks and sockets, a single state machine with an in-memory log, and fake nodes that are
// connected in memory.
package testnode

import (
	"flag"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
)

// Timeout limits every wait for an event that a test expects.
const Timeout = 60 * time.Second

// Main runs the tests with a parallelism of 16, unless -parallel is set. Most tests spend their
// time waiting for the next scrape or evaluation, so they need little CPU.
func Main(m *testing.M) {
	flag.Parse()
	if f := flag.Lookup("test.parallel"); f.Value.String() == f.DefValue {
		if err := f.Value.Set("16"); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}

// Logger returns a logger that writes to stderr if the environment variable MONITOR_TEST_LOG is
// set, and discards its output otherwise.
func Logger(tb testing.TB) *slog.Logger {
	if os.Getenv("MONITOR_TEST_LOG") == "" {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(os.Stderr, nil)).With("test", tb.Name())
}

// Sum returns the sum of a counter or gauge over all of its label values.
func Sum(tb testing.TB, from prometheus.Gatherer, name string) (sum float64) {
	tb.Helper()
	families, err := from.Gather()
	require.NoError(tb, err)
	for _, f := range families {
		if f.GetName() == name {
			for _, m := range f.GetMetric() {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	return sum
}

// Labeled returns the metric name of each series that has a label with the given value.
func Labeled(tb testing.TB, from prometheus.Gatherer, value string) (names []string) {
	tb.Helper()
	families, err := from.Gather()
	require.NoError(tb, err)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			for _, l := range m.GetLabel() {
				if l.GetValue() == value {
					names = append(names, f.GetName())
				}
			}
		}
	}
	return names
}
