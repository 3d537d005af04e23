// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"fmt"
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

func namedEndpoint(t *testing.T, section, name, url string) *config.Config {
	return loadConfig(t, fmt.Sprintf("%s: [{name: %s, url: '%s'}]", section, name, url))
}

func TestRemovedWriteEndpointLeavesNoMetrics(t *testing.T) {
	url := newSink(t).URL
	s := newSolo(t, namedEndpoint(t, "remote_write", "first", url))
	s.awaitPositions(1)
	require.NoError(t, s.ApplyConfig(namedEndpoint(t, "remote_write", "second", url)))
	require.Eventually(t, func() bool { return testnode.Labeled(t, s.registry, "first") == nil }, testnode.Timeout, 10*time.Millisecond)

	s.resign()
	s.sending.Wait()
	require.Contains(t, testnode.Labeled(t, s.registry, "second"), "deucalion_remote_storage_dropped_samples_total")
	require.NoError(t, s.ApplyConfig(loadConfig(t, "")))
	require.Empty(t, testnode.Labeled(t, s.registry, "second"))
}

func TestFormerLeaderFreesItsFeeds(t *testing.T) {
	s := newSolo(t, newSink(t).conf(t))
	s.awaitPositions(1)
	var running weak.Pointer[feed]
	for _, f := range s.metrics.running {
		running = weak.Make(f)
	}
	require.NotNil(t, running.Value())
	s.resign()
	require.Eventually(t, func() bool {
		runtime.GC()
		return running.Value() == nil
	}, testnode.Timeout, 10*time.Millisecond)
}

func TestRemovedReadEndpointLeavesNoMetrics(t *testing.T) {
	local, url := readerFSM(t, 1, 2), newSink(t).URL+"?token=secret"
	r := NewReader(local, local, testnode.Logger(t))
	require.NoError(t, r.ApplyConfig(namedEndpoint(t, "remote_read", "first", url)))
	require.NoError(t, CheckReadConfig(namedEndpoint(t, "remote_read", "checked", url)))
	require.NotEmpty(t, testnode.Labeled(t, prometheus.DefaultGatherer, "first"))

	require.NoError(t, r.ApplyConfig(namedEndpoint(t, "remote_read", "second", url)))
	require.Empty(t, testnode.Labeled(t, prometheus.DefaultGatherer, "first"))
	require.Empty(t, testnode.Labeled(t, prometheus.DefaultGatherer, "checked"))
	require.NotEmpty(t, testnode.Labeled(t, prometheus.DefaultGatherer, "second"))
}
