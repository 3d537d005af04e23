// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package manifests_test

import (
	"os"
	"testing"

	composecli "github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/stretchr/testify/require"
)

func loadCompose(t *testing.T, overrides ...string) *types.Project {
	t.Helper()
	o, err := composecli.NewProjectOptions(append([]string{"../../../deploy/compose/compose.yaml"}, overrides...))
	require.NoError(t, err)
	p, err := o.LoadProject(t.Context())
	require.NoError(t, err)
	return p
}

// TestCompose checks that the Compose file loads, that its nodes list each other as peers, that all
// bind mounts exist and that ports are published only on loopback.
func TestCompose(t *testing.T) {
	p := loadCompose(t)
	nodes := []string{"node1", "node2", "node3"}
	for _, name := range nodes {
		command := p.Services[name].Command
		require.Contains(t, command, "--node.id="+name)
		for _, other := range nodes {
			flag := "--cluster.peer="
			if other == name {
				flag = "--cluster.advertise-address="
			}
			require.Contains(t, command, flag+p.Services[other].Networks["cluster"].Ipv4Address+":9190", name)
		}
	}
	published := map[string]string{}
	for _, s := range p.Services {
		for _, port := range s.Ports {
			require.Equal(t, "127.0.0.1", port.HostIP, s.Name)
			require.Empty(t, published[port.Published], "service %s publishes port %s, which is already in use", s.Name, port.Published)
			published[port.Published] = s.Name
		}
		for _, v := range s.Volumes {
			// Docker would mount a missing source as an empty directory.
			if v.Type == types.VolumeTypeBind {
				_, err := os.Stat(v.Source)
				require.NoError(t, err, s.Name)
				if v.Bind != nil {
					require.Empty(t, v.Bind.Propagation, "%s: Docker Desktop rejects mount propagation", s.Name)
				}
			}
		}
	}
	require.Equal(t, "haproxy", published["9090"])
}

var composeVolumes = []string{"key", "node1", "node2", "node3", "alertmanager", "grafana"}

// TestComposeVolumesBelongToProject checks that "down --volumes" cannot delete the data of another
// project.
func TestComposeVolumesBelongToProject(t *testing.T) {
	p := loadCompose(t)
	require.ElementsMatch(t, composeVolumes, p.VolumeNames())
	for _, name := range composeVolumes {
		require.Equal(t, "deucalion_"+name, p.Volumes[name].Name)
	}
}

// TestComposeFindsOldVolumes checks the upgrade step for the volumes of 0.9.0 and earlier.
func TestComposeFindsOldVolumes(t *testing.T) {
	p := loadCompose(t, "../../../deploy/compose/compose.old-volumes.yaml")
	for _, name := range composeVolumes {
		require.Equal(t, "compose_"+name, p.Volumes[name].Name)
		require.True(t, bool(p.Volumes[name].External), name)
	}
}

// TestComposeBuildsOnce checks that one service builds the image of the nodes, because parallel
// builds of one tag can fail. The nodes must not look for that image in a registry.
func TestComposeBuildsOnce(t *testing.T) {
	p := loadCompose(t)
	require.Equal(t, []string{"key"}, p.ServicesWithBuild())
	for _, name := range []string{"node1", "node2", "node3"} {
		require.Equal(t, p.Services["key"].Image, p.Services[name].Image)
		require.Equal(t, types.PullPolicyNever, p.Services[name].PullPolicy)
	}
}
