// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sharding_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/testkit/freeport"
)

// shard is one cluster of the example.
type shard struct {
	nodes      []node // The nodes that have not been killed.
	supervisor int    // The process ID of cluster.sh.
}

type node struct {
	name, url string
	pid       int
}

// example is a running deploy/sharding/run.sh.
type example struct {
	script *local.Process
	log    string
}

// startExample runs the example's script until the test ends. It returns a client for Thanos Query,
// and the shards as the script has printed them.
func startExample(t *testing.T, thanos, dir string) (*client.Client, [2]shard) {
	t.Helper()
	e := runExample(t, thanos, dir)
	out := readFile(t, e.log)
	return e.client(t, "Thanos Query"), [2]shard{parseShard(t, out, 0), parseShard(t, out, 1)}
}

// takePorts reserves n ports until the test ends, and returns them separated by spaces.
func takePorts(t *testing.T, n int) string {
	t.Helper()
	var reserved freeport.Ports
	t.Cleanup(reserved.Release)
	var ports []string
	for range n {
		port, err := reserved.Take()
		require.NoError(t, err)
		ports = append(ports, strconv.Itoa(port))
	}
	return strings.Join(ports, " ")
}

func runExample(t *testing.T, thanos, dir string) example {
	t.Helper()
	log := filepath.Join(dir, "run.log")
	// If the test crashes, SIGTERM lets the script stop its children.
	script, err := local.StartProcess("setpriv",
		[]string{"--pdeathsig=TERM", "../../../deploy/sharding/run.sh", os.Getenv("DEUCALION_BIN"), thanos, dir}, log,
		"QUERY_PORT="+takePorts(t, 1), "EXTRA_PORTS="+takePorts(t, 10),
		"SHARD0_PORTS="+takePorts(t, 7), "SHARD1_PORTS="+takePorts(t, 7), "SHARD2_PORTS="+takePorts(t, 7))
	require.NoError(t, err)
	t.Cleanup(func() {
		_ = syscall.Kill(-script.PID(), syscall.SIGCONT) // Resumes the supervisors.
		assert.EqualError(t, script.Stop(time.Minute), "exit status 143")
		for _, pattern := range []string{"*.log", "shard?/*.log"} {
			logs, _ := filepath.Glob(filepath.Join(dir, pattern))
			for _, file := range logs {
				harness.InspectLog(t, file, file)
			}
		}
	})
	e := example{script: script, log: log}
	e.awaitOutput(t, "Ctrl-C stops everything")
	return e
}

func (e example) awaitOutput(t *testing.T, text string) {
	t.Helper()
	harness.Await(t, 3*time.Minute, "the example to print "+text, func(context.Context) error {
		if exited, _ := e.script.Exited(); exited {
			return local.ErrExited
		}
		if out := readFile(t, e.log); !strings.Contains(out, text) {
			return fmt.Errorf("output so far: %s", out)
		}
		return nil
	})
}

// client returns a client for the server that the script has announced under the given name.
func (e example) client(t *testing.T, name string) *client.Client {
	t.Helper()
	m := regexp.MustCompile(name + ` is ready: (\S+)`).FindStringSubmatch(readFile(t, e.log))
	require.NotNil(t, m, name)
	c := client.New(m[1])
	t.Cleanup(c.Close)
	return c
}

func parseShard(t *testing.T, out string, number int) (s shard) {
	t.Helper()
	line := regexp.MustCompile(fmt.Sprintf(`shard %d: (n\d) is ready: (\S+) \(pid (\d+)`, number))
	for _, m := range line.FindAllStringSubmatch(out, -1) {
		pid, err := strconv.Atoi(m[3])
		require.NoError(t, err)
		s.nodes = append(s.nodes, node{name: m[1], url: m[2], pid: pid})
	}
	require.Len(t, s.nodes, 3, out)
	_, parent, _ := strings.Cut(readFile(t, fmt.Sprintf("/proc/%d/status", s.nodes[0].pid)), "PPid:")
	_, err := fmt.Sscan(parent, &s.supervisor)
	require.NoError(t, err)
	return s
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	require.NoError(t, err)
	return string(text)
}

// killLeader kills the leader, and pauses the supervisor so that the node stays down until restart.
func (s *shard) killLeader(t *testing.T) {
	t.Helper()
	c := client.New(s.nodes[0].url)
	defer c.Close()
	var i int
	harness.Await(t, time.Minute, "a leader", func(ctx context.Context) error {
		var status struct{ Leader string }
		if err := c.Data(ctx, "/api/v1/cluster", nil, &status); err != nil {
			return err
		}
		if i = slices.IndexFunc(s.nodes, func(n node) bool { return n.name == status.Leader }); i < 0 {
			return fmt.Errorf("the leader is %q", status.Leader)
		}
		return nil
	})
	require.NoError(t, syscall.Kill(s.supervisor, syscall.SIGSTOP))
	require.NoError(t, syscall.Kill(s.nodes[i].pid, syscall.SIGKILL))
	s.nodes = slices.Delete(s.nodes, i, i+1)
}

// restart lets the supervisor restart the killed nodes.
func (s *shard) restart(t *testing.T) {
	t.Helper()
	require.NoError(t, syscall.Kill(s.supervisor, syscall.SIGCONT))
}
