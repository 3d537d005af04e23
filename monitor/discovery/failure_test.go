// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package discovery

import (
	"log/slog"
	"testing"

	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/stretchr/testify/require"
)

func TestFailureLastsUntilARefreshSucceeds(t *testing.T) {
	manager, _ := newTestManager(t)
	m := newMechanism(manager, discovery.StaticConfig{})
	logger := slog.New(failureRecorder{slog.DiscardHandler, m}).With("config", "j")
	update := []*targetgroup.Group{group("a", "a:1")}

	logger.Error(refreshFailed, "err", "refused")
	require.Equal(t, "refused", m.Failure())
	m.Record(update)
	require.Empty(t, m.Failure())

	logger.Error(lookupFailed, "err", "no such host")
	m.Record(update)
	require.Equal(t, "no such host", m.Failure(), "the update has only the other names")
	m.Record(update)
	require.Empty(t, m.Failure())
}
