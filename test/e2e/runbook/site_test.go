// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package runbook_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/testkit/freeport"
)

const (
	timeout = time.Minute

	adminAPI  = "--web.enable-admin-api"
	keepAYear = "--storage.tsdb.retention.time=1y"
)

// site is the machines of one operator, and the samples that they must serve.
type site struct {
	*testing.T
	dir   string
	bin   string // The binary of the commands and of new machines.
	key   string // The path of the cluster key.
	ports freeport.Ports
	nodes []*node

	settings []string          // The flags that the operator has chosen.
	external map[string]string // The external labels that settings lead to.
	bucket   string            // The directory of long-term storage, or "".

	began time.Time // A full minute, so that no batch of the history spans two blocks.
	want  client.Data
	// ignored, if set, selects the series that want does not predict, such as scraped ones.
	ignored func(series string) bool
}

type node struct {
	*local.Server
	clusterAddr string
}

func (n *node) url() string  { return "--url=http://" + n.Addr }
func (n *node) peer() string { return "--cluster.peer=" + n.clusterAddr }

// newSite returns a site without machines, and lets the test run in parallel.
func newSite(t *testing.T) *site {
	t.Parallel()
	s := &site{
		T: t, dir: t.TempDir(), bin: os.Getenv("DEUCALION_BIN"),
		settings: []string{adminAPI, keepAYear}, began: time.Now().Truncate(time.Minute), want: client.Data{},
	}
	t.Cleanup(s.ports.Release)
	s.key = s.file("cluster.key", s.run("keygen"))
	return s
}

// useBucket changes the settings so that only a bucket keeps the history.
func (s *site) useBucket() {
	s.bucket, s.external = filepath.Join(s.dir, "bucket"), map[string]string{"cluster": "eu1"}
	s.settings = []string{
		adminAPI, "--storage.tsdb.retention.time=2d", "--objstore.retention=1y",
		"--objstore.config-file=" + s.file("bucket.yml", fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", s.bucket)),
		"--config.file=" + s.file("prometheus.yml", "global: {external_labels: {cluster: eu1}}"),
	}
}

func withAndWithoutBucket(t *testing.T, test func(*testing.T, *site)) {
	t.Parallel()
	t.Run("local", func(t *testing.T) { test(t, newSite(t)) })
	t.Run("bucket", func(t *testing.T) {
		s := newSite(t)
		s.useBucket()
		test(t, s)
	})
}

func (s *site) file(name, text string) string {
	path := filepath.Join(s.dir, name)
	require.NoError(s, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func (s *site) freeAddress() string {
	port, err := s.ports.Take()
	require.NoError(s, err)
	return fmt.Sprint("127.0.0.1:", port)
}

// newMachine returns a node with a new ID that has never run.
func (s *site) newMachine() *node {
	id := fmt.Sprint("n", len(s.nodes)+1)
	link := filepath.Join(s.dir, id) // The server and its log are named after the binary.
	require.NoError(s, os.Symlink(s.bin, link))
	server, err := local.NewProgram(link, s.dir, &s.ports, func(string) []string { return nil })
	require.NoError(s, err)
	server.Dir = filepath.Join(s.dir, id+"-data")
	n := &node{Server: server, clusterAddr: s.freeAddress()}
	s.nodes = append(s.nodes, n)
	s.Cleanup(func() {
		s.kill(n)
		harness.InspectLog(s.T, n.Name, n.Log)
	})
	return n
}

// configure sets the flags of the next start. It adds only the ID, the key, the receiver, and the
// directory and ports that let several nodes share this machine.
func (s *site) configure(n *node, flags ...string) {
	n.SetFlags("--node.id="+n.Name, "--cluster.key-file="+s.key, "--web.enable-remote-write-receiver",
		"--storage.tsdb.path="+n.Dir, "--web.listen-address="+n.Addr, "--cluster.listen-address="+n.clusterAddr)
	n.AddFlags(flags...)
}

// start starts nodes, and waits until they are ready.
func (s *site) start(nodes ...*node) {
	s.Helper()
	for _, n := range nodes {
		require.NoError(s, n.Start())
	}
	for _, n := range nodes {
		harness.WaitReady(s.T, n.Server)
	}
}

func (s *site) stop(nodes ...*node) {
	s.Helper()
	for _, n := range nodes {
		require.NoError(s, n.Stop())
	}
}

func (s *site) kill(nodes ...*node) {
	for _, n := range nodes {
		require.NoError(s, n.Kill())
	}
}

// destroy kills nodes and deletes their data directories.
func (s *site) destroy(nodes ...*node) {
	s.kill(nodes...)
	for _, n := range nodes {
		require.NoError(s, os.RemoveAll(n.Dir))
	}
}

// restart restarts a node with other flags.
func (s *site) restart(n *node, flags ...string) {
	s.Helper()
	s.stop(n)
	s.configure(n, flags...)
	s.start(n)
}

// newCluster starts an empty cluster with the operator's settings on new machines.
func (s *site) newCluster(size int) (nodes []*node) {
	s.Helper()
	for range size {
		nodes = append(nodes, s.newMachine())
	}
	for _, n := range nodes {
		s.configure(n, s.settings...)
		n.AddFlags(fmt.Sprint("--cluster.bootstrap-expect=", size))
		for _, other := range nodes {
			if other != n {
				n.AddFlags(other.peer())
			}
		}
	}
	s.start(nodes...)
	s.awaitVoters(nodes...)
	return nodes
}

// join starts nodes with only an ID, the key and a peer.
func (s *site) join(peer *node, nodes ...*node) {
	s.Helper()
	for _, n := range nodes {
		s.configure(n, peer.peer())
	}
	s.start(nodes...)
}

// try runs a command, confirms its prompt if it has one, and returns its output.
func (s *site) try(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(s.Context(), 2*timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, s.bin, args...)
	cmd.Stdin = strings.NewReader("yes\n")
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("deucalion %s: %w\n%s%s", strings.Join(args, " "), err, out, &stderr)
	}
	return string(out), err
}

// run is like try for a command that must succeed.
func (s *site) run(args ...string) string {
	s.Helper()
	out, err := s.try(args...)
	require.NoError(s, err)
	return out
}

// await is like harness.Await, but polls slowly enough for f to start a process.
func (s *site) await(what string, f func(context.Context) error) {
	s.Helper()
	harness.Await(s.T, timeout, what, func(ctx context.Context) error {
		err := f(ctx)
		if err != nil {
			time.Sleep(300 * time.Millisecond)
		}
		return err
	})
}

// awaitVoters waits until "deucalion peers" on the first node lists exactly these voters, all of
// them alive. It returns the leader.
func (s *site) awaitVoters(nodes ...*node) (leader *node) {
	s.Helper()
	s.await("the voters", func(context.Context) error {
		out, err := s.try("peers", "--output=json", nodes[0].url())
		if err != nil {
			return err
		}
		var peers []struct {
			ID, Role     string
			Voter, Alive bool
		}
		require.NoError(s, json.Unmarshal([]byte(out), &peers))
		leader = nil
		for _, p := range peers {
			i := slices.IndexFunc(nodes, func(n *node) bool { return n.Name == p.ID })
			if i < 0 || !p.Voter || !p.Alive || p.Role == "unreachable" {
				return fmt.Errorf("unexpected state of %s: %s", p.ID, out)
			}
			if p.Role == "leader" {
				leader = nodes[i]
			}
		}
		if len(peers) != len(nodes) || leader == nil {
			return fmt.Errorf("want %d voters with a leader: %s", len(nodes), out)
		}
		return nil
	})
	return leader
}

func without(nodes []*node, n *node) []*node {
	return slices.DeleteFunc(slices.Clone(nodes), func(other *node) bool { return other == n })
}
