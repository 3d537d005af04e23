// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"net"
	"runtime/debug"
	"testing"

	"go.uber.org/goleak"
)

// TestMain checks that stopped nodes leak no goroutines. It ignores memberlist's probes, because
// memberlist's Shutdown does not wait for them, and a probe across a partition takes seconds to
// time out.
func TestMain(m *testing.M) {
	// Block writers have large buffers, and the tests create thousands of small blocks.
	debug.SetGCPercent(400)
	// Initialize package net now, or it keeps a channel from the first synctest bubble that
	// resolves a name.
	_, _ = net.LookupHost("localhost")
	goleak.VerifyTestMain(m,
		goleak.IgnoreTopFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"),
	)
}
