// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && linux

package install_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// patience bounds every command and wait. It is generous because only a failing test uses it up.
const patience = 3 * time.Minute

// docker runs a docker command that must succeed, and returns its trimmed standard output. It also
// works in a cleanup function.
func docker(t *testing.T, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), patience)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, "docker", args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, "docker %s\n%s%s", strings.Join(args, " "), out, &stderr)
	return strings.TrimSpace(string(out))
}

// importImage returns the ID of a temporary image with the files in the tar file tree.
func importImage(t *testing.T, tree string) string {
	t.Helper()
	id := docker(t, "import", tree)
	t.Cleanup(func() { docker(t, "image", "rm", id) })
	return id
}

// machine is a container that runs systemd.
type machine struct {
	name           string // The host name.
	id             string // The ID of the container.
	image, network string
}

// startMachines boots machines that resolve each other's names, and have no route out.
func startMachines(t *testing.T, image string, names ...string) []*machine {
	t.Helper()
	network := "deucalion-install-" + strings.ToLower(rand.Text()[:8])
	docker(t, "network", "create", "--internal", network)
	t.Cleanup(func() { docker(t, "network", "rm", network) })

	var machines []*machine
	for _, name := range names {
		m := &machine{name: name, image: image, network: network}
		m.create(t)
		t.Cleanup(func() { m.remove(t) })
		docker(t, "start", m.id)
		machines = append(machines, m)
	}
	for _, m := range machines {
		m.awaitBoot(t)
	}
	return machines
}

// create makes the machine's container.
func (m *machine) create(t *testing.T) {
	t.Helper()
	boot, err := os.ReadFile("testdata/boot.sh")
	require.NoError(t, err)
	// systemd needs to mount, for its cgroups and for the unit's sandbox, and needrestart must see the
	// binaries of other users' processes. The container is not privileged, so the host's devices and
	// kernel settings stay out of its reach.
	m.id = docker(t, "create", "--name", m.network+"-"+m.name, "--hostname", m.name,
		"--network", m.network, "--network-alias", m.name, "--env", "container=docker",
		"--cap-add", "SYS_ADMIN", "--cap-add", "SYS_PTRACE",
		"--security-opt", "apparmor=unconfined", "--cgroupns", "private",
		"--tmpfs", "/run", "--tmpfs", "/run/lock", m.image, "sh", "-c", string(boot))
}

// replace destroys the machine, and boots a new one with the same name and another address.
func (m *machine) replace(t *testing.T) {
	t.Helper()
	old := m.addr(t)
	docker(t, "rm", "--force", m.id)
	// Docker hands out the lowest free address, so another container takes the old one meanwhile.
	occupant := docker(t, "run", "--detach", "--network", m.network, m.image, "sleep", "infinity")
	defer docker(t, "rm", "--force", occupant)
	m.create(t)
	docker(t, "start", m.id)
	m.awaitBoot(t)
	require.NotEqual(t, old, m.addr(t))
}

// remove deletes the machine, after printing its logs if the test has failed.
func (m *machine) remove(t *testing.T) {
	t.Helper()
	if t.Failed() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		console, _ := exec.CommandContext(ctx, "docker", "logs", "--tail=20", m.id).CombinedOutput()
		journal, _ := m.run(ctx, "sudo journalctl --lines=40 --unit=deucalion --unit=deucalion-backup --unit=haproxy; sudo systemctl --failed")
		t.Logf("logs of %s:\n%s%s", m.name, console, journal)
	}
	docker(t, "rm", "--force", m.id)
}

func (m *machine) awaitBoot(t *testing.T) {
	t.Helper()
	// A unit that fails in some container runtime only makes the system "degraded".
	m.await(t, "[[ $(systemctl is-system-running) =~ running|degraded ]]", "")
}

// powerOff kills the machine.
func (m *machine) powerOff(t *testing.T) {
	t.Helper()
	docker(t, "kill", m.id)
	docker(t, "wait", m.id)
}

func (m *machine) powerOn(t *testing.T) {
	t.Helper()
	docker(t, "start", m.id)
	m.awaitBoot(t)
}

// bootAfterShutdown starts the machine again once it has shut down, because a container cannot reboot.
func (m *machine) bootAfterShutdown(ctx context.Context) error {
	if err := exec.CommandContext(ctx, "docker", "wait", m.id).Run(); err != nil {
		return fmt.Errorf("%s has not shut down: %w", m.name, err)
	}
	return exec.CommandContext(ctx, "docker", "start", m.id).Run()
}

// addr returns the machine's IP address.
func (m *machine) addr(t *testing.T) string {
	t.Helper()
	return docker(t, "inspect", "--format={{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", m.id)
}

// upload copies a local file to a path below the reader's home directory.
func (m *machine) upload(t *testing.T, source, target string) {
	t.Helper()
	file, err := os.Open(source)
	require.NoError(t, err)
	defer file.Close()
	cmd := m.command(t.Context(), `mkdir -p "$(dirname `+target+`)" && cat >`+target)
	cmd.Stdin = file
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
}

// command returns a Bash that runs commands as the reader of the guides, a user with sudo.
func (m *machine) command(ctx context.Context, commands string) *exec.Cmd {
	return exec.CommandContext(ctx, "docker", "exec", "--interactive", "--user=reader", "--workdir=/home/reader",
		m.id, "bash", "-euo", "pipefail", "-c", commands)
}

// run returns the combined output of commands.
func (m *machine) run(ctx context.Context, commands string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	out, err := m.command(ctx, commands).CombinedOutput()
	if ctx.Err() != nil {
		err = ctx.Err()
	}
	return string(out), err
}

// must returns the output of commands, and fails the test if they fail.
func (m *machine) must(t *testing.T, commands string) string {
	t.Helper()
	out, err := m.run(t.Context(), commands)
	require.NoError(t, err, "on %s: %s\n%s", m.name, commands, out)
	return out
}

// await retries commands until they succeed and their output contains want.
func (m *machine) await(t *testing.T, commands, want string) {
	t.Helper()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		out, err := m.run(t.Context(), commands)
		require.NoError(c, err, out)
		require.Contains(c, out, want)
	}, patience, 500*time.Millisecond, "on %s: %s", m.name, commands)
}

// service returns a property of the machine's deucalion.service.
func (m *machine) service(t *testing.T, property string) string {
	t.Helper()
	return strings.TrimSpace(m.must(t, "systemctl show --value --property="+property+" deucalion"))
}

// logged returns how often text occurs in the journal entries that the option filter selects.
func (m *machine) logged(t *testing.T, filter, text string) int {
	t.Helper()
	return strings.Count(m.must(t, "sudo journalctl --sync && sudo journalctl --output=cat "+filter), text)
}
