// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// TestReplay replays a Raft log whose entries have other results at other log format levels. Each
// release has stored other samples and exemplars for the same requests, and this version must
// return exactly those. TestMakeReplay lists the requests.
func TestReplay(t *testing.T) {
	forEachRecording(t, "replay", func(t *testing.T, release string) {
		n := prepareNodeWithFlags(t, []string{longRetention})
		unpack(t, release, n.Dir)
		start(t, n)
		requireHeldLevel(t, n)
		want, got := recorded(t, release), queryResults(t, n)
		require.Empty(t, client.Diff(want.Data, untilEndOf(want.Data, got.Data), 10))
		require.JSONEq(t, string(want.Exemplars), string(got.Exemplars))
	})
}
