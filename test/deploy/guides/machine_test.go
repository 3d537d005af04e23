// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import (
	"testing"

	"github.com/deucaliondb/deucalion/test/framework/netns"
	"github.com/deucaliondb/deucalion/test/framework/simhost"
)

// machine is a simulated machine whose host name does not matter.
type machine struct {
	*netns.Host
	must        func(t *testing.T, commands string) string
	awaitOutput func(t *testing.T, commands, want string)
}

func startMachine(t *testing.T, host *netns.Host) *machine {
	t.Helper()
	m := simhost.Start(t, host, "machine")
	return &machine{host, m.Must, m.AwaitOutput}
}
