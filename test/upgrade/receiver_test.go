// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// receiverReleases is the prefix of four recorded nodes of 0.6.0, with and without a sender. A stop
// has taken a snapshot, which does not say which series were pushed, whereas a kill has left the
// recent samples only in the log.
const receiverReleases = "testdata/v0.6/receiver-"

// TestRecordedReceiver checks that scraped, evaluated and pushed samples survive the upgrade.
func TestRecordedReceiver(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"used-stopped", "used-killed", "unused-stopped", "unused-killed"} {
		t.Run(name, func(t *testing.T) {
			flags := []string{"--config.file=" + os.DevNull, longRetention}
			n := harness.Prepare(t, local.ClusterOptions{Nodes: 1, Flags: flags}).Nodes[0]
			unpack(t, receiverReleases+name, n.Dir)
			start(t, n)
			want := recorded(t, receiverReleases+name).Data
			require.Empty(t, client.Diff(want, untilEndOf(want, readAll(t, n)), 10))
		})
	}
}
