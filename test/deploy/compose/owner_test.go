// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package compose_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestSecondProject starts a second project with the volume prefix of the first one, and follows
// both remedies of the refusal. The second project has its own networks and ports, so only the
// owner of the volumes can stop it.
func TestSecondProject(t *testing.T) {
	requireEngine(t)
	first := plainCluster(t, newProject(t, current))
	first.compose(t, "up", "--build", "--detach")
	w := startWorkload(t, first)
	w.writers.Finish()

	second := secureCluster(t, secondProject(t, first.project))
	second.requireRefused(t, first.project)
	// Docker keeps the volumes that the containers of the first project use.
	second.compose(t, "down", "--volumes")
	first.compose(t, "down")

	// Without the containers of the first project, no lock protects its data.
	second.requireRefused(t, first.project)
	second.compose(t, "up", "--detach", "--no-deps", "node1")
	await(t, "the refusal of a node that skips the key service", func(context.Context) error {
		if log := second.compose(t, "logs", "node1"); !strings.Contains(log, refusal(first.project)) {
			return fmt.Errorf("log: %s", log)
		}
		return nil
	})
	second.compose(t, "down")

	second.volumes = second.name
	second.compose(t, "up", "--detach")
	second.awaitLeader(t)
	second.awaitValue(t, "absent(last_over_time(marker[1h]))", 1)
	second.compose(t, "down", "--volumes", "--timeout=0")

	// The first project hands its volumes over to one with another name.
	docker(t, "volume", "rm", first.volumes+"_owner")
	first.name += "-renamed"
	first.compose(t, "up", "--detach")
	w.requireSamples(t)
}

// secondProject prepares another project with the image and the volume prefix of first.
func secondProject(t *testing.T, first *project) *project {
	t.Helper()
	p := newProject(t, current)
	p.name += "-second"
	p.image, p.volumes = first.image, first.volumes
	return p
}

func refusal(owner *project) string {
	return fmt.Sprintf("belong to the Compose project %q", owner.name)
}

// requireRefused checks that "up" fails, names the owner, and starts no service that has a volume.
func (p *project) requireRefused(t *testing.T, owner *project) {
	t.Helper()
	_, err := p.tryCompose(t.Context(), "up", "--detach")
	require.Error(t, err)
	require.Contains(t, p.compose(t, "logs", "key"), refusal(owner))
	for _, service := range append([]string{"alertmanager"}, nodes...) {
		require.Equal(t, "created", p.inspect(t, service, ".State.Status"), service)
	}
}
