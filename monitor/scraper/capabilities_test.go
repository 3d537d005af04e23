// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/coordination/health"
)

// An embedder may pass a plain node, which lacks only island mode.
var _ fullCluster = struct {
	*cluster.Node
	islandView
}{}

func TestFullClusterGetsNoDefaults(t *testing.T) {
	full := newFakeCluster()
	c, maxContactWait := withDefaults(full, time.Minute)
	require.Same(t, full, c)
	require.Equal(t, time.Minute, maxContactWait)
}

func TestDefaultsOfReleasedCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, maxContactWait := withDefaults(struct{ Cluster }{newFakeCluster()}, time.Minute)
		require.Equal(t, "n1", c.ID())
		require.Zero(t, maxContactWait)
		require.Equal(t, time.Now(), c.LastLeaderContact())
		require.True(t, c.Exited("n2"))
		isIsland, covered := c.IslandRole()
		require.False(t, isIsland || covered)
		_, clockOff := c.TrustedTime()
		require.False(t, clockOff)
		_, err := c.ReadIndex(t.Context())
		require.ErrorIs(t, err, errors.ErrUnsupported)
		require.Len(t, c.Agreement().View().Voters, 1)
		require.Same(t, c.Agreement(), c.Agreement())
		require.NotPanics(t, func() {
			c.AttributesChanged()
			c.SetLacksTargets(true)
			c.AddStatusField("field", nil)
			c.AddHealthCheck(health.CannotScrape, nil)
		})
	})
}

func TestDefaultsReplaceOnlyMissingParts(t *testing.T) {
	full := newFakeCluster()
	c, maxContactWait := withDefaults(struct {
		Cluster
		contactReporter
		exitReporter
	}{full, full, full}, time.Minute)
	require.Equal(t, time.Minute, maxContactWait)
	require.False(t, c.Exited("n2"))
	require.NotSame(t, full.Agreement(), c.Agreement())
}
