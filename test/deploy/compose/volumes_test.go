// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package compose_test

import "testing"

// TestSecondProject checks that a second project starts empty, and that deleting its volumes keeps
// those of the first project, which no container uses at that time.
func TestSecondProject(t *testing.T) {
	requireEngine(t)
	first := plainCluster(t, newProject(t, current))
	first.compose(t, "up", "--build", "--detach")
	w := startWorkload(t, first)
	w.writers.Finish()
	first.compose(t, "down")

	p := newProject(t, current)
	p.name += "-second"
	p.image = first.image
	second := secureCluster(t, p)
	second.compose(t, "up", "--detach")
	second.awaitLeader(t)
	second.awaitValue(t, "absent(last_over_time(marker[1h]))", 1)
	second.compose(t, "down", "--volumes", "--timeout=0")

	first.compose(t, "up", "--detach")
	w.requireSamples(t)
}
