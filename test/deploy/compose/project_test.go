// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package compose_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/freeport"
)

// containers.sh sets these variables.
var (
	runID   = os.Getenv("DEUCALION_CONTAINERS_ID")  // Part of the name of every Docker object.
	current = os.Getenv("DEUCALION_CONTAINERS_DIR") // This tree's deployment files and image root.
)

// timeout limits every wait. It is far above the usual times, because the machine may be busy.
const timeout = 2 * time.Minute

var nodes = []string{"node1", "node2", "node3"}

// project is a Compose project, run from a copy of deploy/compose.
type project struct {
	name    string
	dir     string
	files   []string          // Compose files in dir.
	image   string            // Tag of the nodes' image.
	volumes string            // Prefix of the volume names of the previous release.
	subnets map[string]string // First three bytes of the addresses, by network.
	ports   map[string]int    // Published port, by service.
}

// requireEngine skips the test outside containers.sh, and otherwise lets it run in parallel.
func requireEngine(t *testing.T) {
	t.Helper()
	if runID == "" {
		t.Skip("needs Docker Engine; run make test-deploy RUN=compose")
	}
	t.Parallel()
}

// newProject prepares a project from the files in the directory tree. As for a new user, its image
// does not exist yet.
func newProject(t *testing.T, tree string) *project {
	t.Helper()
	name := runID + "-" + strings.ToLower(t.Name())
	p := &project{
		name:    name,
		files:   []string{"compose.yaml"},
		image:   name,
		volumes: name + "-old",
		subnets: map[string]string{"cluster": freeSubnet(t), "client": freeSubnet(t)},
		ports:   map[string]int{},
	}
	var ports freeport.Ports
	t.Cleanup(ports.Release)
	for _, service := range append([]string{"haproxy", "alertmanager"}, nodes...) {
		port, err := ports.Take()
		require.NoError(t, err)
		p.ports[service] = port
	}
	p.copyFiles(t, tree)
	return p
}

var lastSubnet atomic.Int32

// freeSubnet returns the first three bytes of a /24 that no Docker network or interface uses.
func freeSubnet(t *testing.T) string {
	t.Helper()
	inspect := []string{"network", "inspect", "--format", "{{range .IPAM.Config}}{{.Subnet}} {{end}}"}
	networks := strings.Fields(docker(t, "network", "ls", "--quiet"))
	// The error is ignored because a parallel test may remove a network between the two commands.
	out, _ := output(t.Context(), "", nil, "docker", append(inspect, networks...)...)
	used := strings.Fields(out)
	addresses, err := net.InterfaceAddrs()
	require.NoError(t, err)
	for _, address := range addresses {
		used = append(used, address.String())
	}
	for n := lastSubnet.Add(1); n < 256; n = lastSubnet.Add(1) {
		subnet := fmt.Sprintf("10.231.%d", n)
		overlaps := func(other string) bool {
			prefix, err := netip.ParsePrefix(other)
			return err == nil && prefix.Overlaps(netip.MustParsePrefix(subnet+".0/24"))
		}
		if !slices.ContainsFunc(used, overlaps) {
			return subnet
		}
	}
	t.Fatal("10.231.0.0/16 has no free subnet")
	return ""
}

// overrides replaces only the ports, the third-party images and the path of the build context.
const overrides = `services:
  key: {build: {context: %[7]q}}
  node1: {ports: !override ["127.0.0.1:%[2]d:9090"]}
  node2: {ports: !override ["127.0.0.1:%[3]d:9090"]}
  node3: {ports: !override ["127.0.0.1:%[4]d:9090"]}
  haproxy: {image: "%[1]s:haproxy", pull_policy: never, ports: !override ["127.0.0.1:%[5]d:9090"]}
  alertmanager: {image: "%[1]s:alertmanager", pull_policy: never, ports: !override ["127.0.0.1:%[6]d:9093"]}
  node-exporter: {image: "%[1]s:node-exporter", pull_policy: never}
  grafana: {profiles: [omitted]}
`

// copyFiles switches the project to a new copy of a tree's deployment files.
func (p *project) copyFiles(t *testing.T, tree string) {
	t.Helper()
	root := t.TempDir()
	for _, dir := range []string{"deploy/compose", "deploy/prometheus"} {
		require.NoError(t, os.CopyFS(filepath.Join(root, dir), os.DirFS(filepath.Join(tree, dir))))
	}
	p.dir = filepath.Join(root, "deploy/compose")
	p.write(t, "overrides.yaml", fmt.Sprintf(overrides, runID,
		p.ports["node1"], p.ports["node2"], p.ports["node3"], p.ports["haproxy"], p.ports["alertmanager"],
		tree))
	addWorkloadConfig(t, p, "prometheus")
	addWorkloadConfig(t, p, "secure/config")
	// Registered after TempDir, so that it runs while the files still exist.
	dir := p.dir
	t.Cleanup(func() {
		if p.dir == dir {
			p.remove(t)
		}
	})
}

func (p *project) read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(p.dir, name))
	require.NoError(t, err)
	return string(text)
}

func (p *project) write(t *testing.T, name, text string) {
	t.Helper()
	require.NoError(t, os.WriteFile(filepath.Join(p.dir, name), []byte(text), 0o644))
}

// remove deletes the containers, networks and volumes. After a failure it first prints the logs.
func (p *project) remove(t *testing.T) {
	ctx := context.WithoutCancel(t.Context())
	if t.Failed() {
		for _, args := range [][]string{{"ps", "--all"}, {"logs", "--no-color", "--tail=40"}} {
			out, err := p.tryCompose(ctx, args...)
			t.Log(out, err)
		}
	}
	if _, err := p.tryCompose(ctx, "down", "--volumes", "--timeout=0"); err != nil {
		t.Error(err)
	}
}

func (p *project) compose(t *testing.T, args ...string) string {
	t.Helper()
	out, err := p.tryCompose(t.Context(), args...)
	require.NoError(t, err)
	return out
}

func (p *project) tryCompose(ctx context.Context, args ...string) (string, error) {
	// The developer's own settings could select their project or volumes.
	env := slices.DeleteFunc(os.Environ(), isComposeSetting)
	env = append(env,
		"COMPOSE_PROJECT_NAME="+p.name,
		"COMPOSE_FILE="+strings.Join(p.files, ":")+":overrides.yaml",
		"DEUCALION_TARGET=prebuilt",
		"DEUCALION_VERSION="+p.image,
		"DEUCALION_VOLUME_PREFIX="+p.volumes,
		"DEUCALION_CLUSTER_NET="+p.subnets["cluster"],
		"DEUCALION_CLIENT_NET="+p.subnets["client"],
	)
	return output(ctx, p.dir, env, "docker", append([]string{"compose"}, args...)...)
}

func isComposeSetting(variable string) bool {
	return strings.HasPrefix(variable, "COMPOSE_") || strings.HasPrefix(variable, "DEUCALION_")
}

func (p *project) container(service string) string { return p.name + "-" + service + "-1" }

// inspect returns a field of a service's container, such as .State.ExitCode.
func (p *project) inspect(t *testing.T, service, field string) string {
	t.Helper()
	return docker(t, "inspect", "--format", "{{"+field+"}}", p.container(service))
}

func (p *project) disconnect(t *testing.T, node, network string) {
	t.Helper()
	docker(t, "network", "disconnect", p.name+"_"+network, p.container(node))
}

// connect restores the address and the name that compose.yaml gives a node in a network.
func (p *project) connect(t *testing.T, node, network string) {
	t.Helper()
	address := fmt.Sprintf("%s.%d", p.subnets[network], 11+slices.Index(nodes, node))
	docker(t, "network", "connect", "--ip", address, "--alias", node, p.name+"_"+network, p.container(node))
}

func docker(t *testing.T, args ...string) string {
	t.Helper()
	out, err := output(t.Context(), "", nil, "docker", args...)
	require.NoError(t, err)
	return out
}

// output runs a program and returns its standard output. An error includes the standard error.
func output(ctx context.Context, dir string, env []string, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	var stderr bytes.Buffer
	cmd.Dir, cmd.Env, cmd.Stderr, cmd.WaitDelay = dir, env, &stderr, time.Second
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", cmd, err, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}
