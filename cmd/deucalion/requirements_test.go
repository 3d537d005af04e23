// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

// passwordFlags returns the flags of a node that admits the user of withPassword.
func passwordFlags(t *testing.T) []string {
	t.Helper()
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	require.NoError(t, err)
	file := webFile(t, t.TempDir(), "basic_auth_users: {me: '"+string(hash)+"'}")
	return []string{"--web.config.file=" + file, "--web.public-health-checks"}
}

func withPassword(base string) string { return strings.Replace(base, "//", "//me:secret@", 1) }

// awaitRefusal waits until the node gives cause for being unready, and returns its base URL. It
// calls meanwhile before each attempt.
func (p *process) awaitRefusal(t *testing.T, cause string, meanwhile func(base string)) string {
	t.Helper()
	base := "http://" + awaitAddress(t, p, "")
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(5 * time.Millisecond) {
		meanwhile(base)
		code, text, _ := get(base + "/-/ready")
		if code == http.StatusServiceUnavailable && strings.Contains(text, cause) {
			return base
		}
		require.True(t, time.Now().Before(deadline), "%d %s\n%s", code, text, p.log)
	}
}

func (p *process) awaitRecord(t *testing.T) {
	t.Helper()
	hasRecorded := func() bool { return strings.Contains(p.log.String(), "the features that every node needs") }
	require.Eventually(t, hasRecorded, time.Minute, 20*time.Millisecond, "%s", p.log)
}

func (p *process) kill(t *testing.T) {
	t.Helper()
	require.NoError(t, p.cmd.Process.Kill())
	p.exitCode(t)
}

func requireNoLocalRead(t *testing.T) func(base string) {
	return func(base string) {
		code, text, err := get(base + "/api/v1/query?query=revenue&consistency=local")
		require.NoError(t, err)
		require.Equal(t, http.StatusServiceUnavailable, code, text)
	}
}

func TestSingleNodeKeepsItsRequirements(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := launch(t, dir, passwordFlags(t)...)
	write(t, withPassword(p.ready(t)), "revenue", 7)
	p.awaitRecord(t)
	p.kill(t) // The record is only in the log.

	p = launchWithDefaults(t, dir, "--web.config.file="+webFile(t, t.TempDir(), ""))
	base := p.awaitRefusal(t, "lacks the remote-write receiver and passwords", requireNoLocalRead(t))
	require.Equal(t, http.StatusServiceUnavailable, writeAt(t, base, "revenue", time.Now(), 8))
	p.terminate(t)

	p = launchWithDefaults(t, dir, "--web.config.file="+webFile(t, t.TempDir(), "{}"), "--no-web.enable-remote-write-receiver")
	p.ready(t)
	p.awaitRecord(t)
	p.terminate(t)
	base = launchWithDefaults(t, dir).ready(t)
	require.Equal(t, http.StatusNotFound, writeAt(t, base, "revenue", time.Now(), 8))
}

func TestNodesWithoutPasswordsDoNotServe(t *testing.T) {
	t.Parallel()
	addresses := []string{downAddress(t), downAddress(t), downAddress(t)}
	member := func(i int, dir string, flags ...string) *process {
		flags = append(flags, fmt.Sprint("--node.id=n", i), "--cluster.listen-address="+addresses[i], "--cluster.bootstrap-expect=3", keyFlag(t))
		for _, peer := range addresses {
			flags = append(flags, "--cluster.peer="+peer)
		}
		return launch(t, dir, flags...)
	}
	dir := t.TempDir()
	nodes := []*process{member(0, dir, passwordFlags(t)...), member(1, t.TempDir(), passwordFlags(t)...), member(2, t.TempDir(), passwordFlags(t)...)}
	base := withPassword(nodes[0].ready(t))
	write(t, base, "revenue", 7)
	nodes[2].ready(t)
	nodes[2].kill(t)

	nodes[2] = member(2, t.TempDir())
	requireNoLocalRead(t)(nodes[2].awaitRefusal(t, "lacks passwords", requireNoLocalRead(t)))
	require.Eventually(t, func() bool {
		_, stderr, code := runCLI(t, "peers", "--wait-for-agreement", "--timeout=0s", "--url="+base)
		return code != cli.ExitOK && strings.Contains(stderr, "node n2 is degraded (missing_feature): this node lacks passwords")
	}, time.Minute, 100*time.Millisecond)

	// Without a quorum, only the node's own log has the record.
	for _, p := range nodes {
		p.kill(t)
	}
	requireNoLocalRead(t)(member(0, dir).awaitRefusal(t, "lacks passwords", requireNoLocalRead(t)))
}

// The first restart asks only the leader. It restarts last, and so lacks the majority's passwords.
func TestRestartTurnsPasswordsOnAndOff(t *testing.T) {
	t.Parallel()
	args := filepath.Join(t.TempDir(), "args")
	const admin = "--web.enable-admin-api\n"
	require.NoError(t, os.WriteFile(args, []byte(admin), 0o600))
	_, bases := launchThree(t, args)
	_, stderr, code := runCLI(t, "transfer-leader", "--id=n0", "--url="+bases[0])
	require.Equal(t, cli.ExitOK, code, stderr)

	restart := func(flags []string, wantStatus int) {
		require.NoError(t, os.WriteFile(args, []byte(admin+strings.Join(flags, "\n")), 0o600))
		stdout, stderr, code := runCLI(t, "restart", "--url="+withPassword(bases[0]))
		require.Equal(t, cli.ExitOK, code, stdout+stderr)
		for _, base := range bases {
			status, text, err := get(base + "/api/v1/query?query=1")
			require.NoError(t, err)
			require.Equal(t, wantStatus, status, text)
		}
	}
	restart(passwordFlags(t), http.StatusUnauthorized)
	restart([]string{"--web.config.file=" + webFile(t, t.TempDir(), "{}")}, http.StatusOK)
}
