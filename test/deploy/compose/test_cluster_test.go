// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package compose_test

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
)

const (
	curl  = "curl --silent --show-error --fail-with-body --max-time 60 "
	write = curl + `--data-binary 'written 1' "$PROMETHEUS_URL/api/v1/import/prometheus"`
)

// get returns the command that requests a path below /api/v1 from HAProxy.
func get(path string) string { return curl + `"$PROMETHEUS_URL/api/v1/` + path + `"` }

// TestClusterForTests runs every command for tests in docs/how-to/compose.md as it is printed, with
// the page's workflow as a second project. No request is retried unless the page leaves its time open.
func TestClusterForTests(t *testing.T) {
	requireEngine(t)
	blocks := codeBlocks(t, "sh")
	next := func(heading string) string {
		require.NotEmpty(t, blocks[heading], heading)
		block := blocks[heading][0]
		blocks[heading] = blocks[heading][1:]
		return block
	}
	user := newShell(t, ".", "CI_JOB_ID="+runID)
	user.run(t, next("Options"))
	job := readWorkflowJob(t)
	runner := newRunner(t, job)

	var both errgroup.Group
	for s, script := range map[*shell]string{
		user:   next("Start and wait") + write + "\n" + get("query?query=written") + ` | grep -F '"1"]'`,
		runner: job.script(""),
	} {
		both.Go(func() error {
			_, err := s.try(t.Context(), script)
			return err
		})
	}
	require.NoError(t, both.Wait())
	requireOnlyLoopback(t, user)
	requireFlags(t, user)
	require.Contains(t, user.run(t, get("label/__name__/values")), `"data":["written"]`)
	require.NotContains(t, runner.run(t, "docker compose exec -T node1 deucalion query written"), "written")
	require.Contains(t, runner.run(t, job.script("failure()")), "node3")
	runner.run(t, job.script("always()"))

	load := next("Load fixtures") + next("Load fixtures") + next("Load fixtures")
	require.Regexp(t, `(?s)"mail".*"7"\].*berlin.*\b42\b`, user.run(t, load))
	reset := next("Reset between tests")
	user.run(t, reset+reset) // An empty cluster can be reset too.
	require.Contains(t, user.run(t, get("query?query=queue_length")), `"result":[]`)
	otherValues := strings.NewReplacer("} 7", "} 8", "} 42", "} 43").Replace(load)
	require.Regexp(t, `(?s)"mail".*"8"\].*berlin.*\b43\b`, user.run(t, otherValues))

	require.Contains(t, user.run(t, next("Kill nodes")), `"8"]`)
	user.run(t, next("Kill nodes"))
	requireNoQuorum(t, user)
	user.run(t, next("Kill nodes")+write)
	require.Contains(t, user.run(t, get("query?query=orders_total&time=1577836800")), `"43"]`)
	if !testing.Short() {
		swapAddresses(t, user)
	}

	user.run(t, next("Stop"))
	for _, list := range []string{"ps --all", "volume ls", "network ls", "images"} {
		require.NotContains(t, user.run(t, "docker "+list), "test-"+runID)
	}
	delete(blocks, "Without Docker") // TestFixturesWithoutDocker in cmd/deucalion covers it.
	for heading, left := range blocks {
		require.Empty(t, left, "the test omits commands of the section %q", heading)
	}
}

// newRunner returns a shell in the workspace of a repository that uses the workflow. Its own test
// queries the fixture, and a rule from its configuration.
func newRunner(t *testing.T, job workflowJob) *shell {
	env := []string{"COMPOSE_PROJECT_NAME=" + runID + "-workflow"}
	for name, value := range job.Env {
		env = append(env, name+"="+value)
	}
	runner := newShell(t, "deucalion", env...)
	runner.run(t, `mkdir testdata; export DEUCALION_CONFIG_DIR=$PWD/testdata`)
	workspace := &project{dir: runner.dir}
	workspace.write(t, "testdata/fixture.prom", "fixture 5 1000000000000\n")
	workspace.write(t, "testdata/prometheus.yml", "rule_files: [rules.yml]\n")
	workspace.write(t, "testdata/rules.yml", "groups: [{name: g, rules: [{alert: OwnRule, expr: fixture}]}]\n")
	recipe := fmt.Sprintf("test:\n\t%s | grep -F '\"5\"]'\n\t%s | grep OwnRule\n",
		get("query?query=fixture&time=1000000000"), get("rules"))
	workspace.write(t, "Makefile", strings.ReplaceAll(recipe, "$", "$$"))
	return runner
}

func requireOnlyLoopback(t *testing.T, s *shell) {
	t.Helper()
	addresses := s.run(t, `docker inspect $(docker compose ps --quiet) `+
		`--format '{{range .NetworkSettings.Ports}}{{range .}}{{.HostIp}} {{end}}{{end}}'`)
	require.Equal(t, slices.Repeat([]string{"127.0.0.1"}, len(nodes)+1), strings.Fields(addresses))
}

// requireFlags checks that each node has the page's added flags, and the OTLP receiver.
func requireFlags(t *testing.T, s *shell) {
	t.Helper()
	for _, node := range nodes {
		flags := s.run(t, curl+"$(docker compose port "+node+" 9090)/api/v1/status/flags")
		require.Contains(t, flags, `"query.lookback-delta":"10m"`, node)
		require.Contains(t, flags, `"web.enable-rules-api":"true"`, node)
		require.Contains(t, flags, `"web.enable-otlp-receiver":"true"`, node)
	}
}

// requireNoQuorum checks that node1 and node2 stay down, and that clients notice it.
func requireNoQuorum(t *testing.T, s *shell) {
	t.Helper()
	await(t, "a query with a warning", func(ctx context.Context) error {
		_, err := s.try(ctx, get("query?query=queue_length&consistency=local")+" | grep 'no quorum'")
		return err
	})
	await(t, "the refusal of a query that does not ask for local", func(ctx context.Context) error {
		_, err := s.try(ctx, "{ "+get("query?query=queue_length")+" || true; } | grep 'consistency=local'")
		return err
	})
	// HAProxy drops a request that is in flight when it takes the last node out of rotation.
	await(t, "status 503 for a write", func(ctx context.Context) error {
		response, err := s.try(ctx, write+" --write-out ' status %{http_code}'")
		require.Error(t, err, "a write succeeded without a quorum")
		if !strings.HasSuffix(response, "status 503") {
			return err
		}
		return nil
	})
	require.ElementsMatch(t, []string{"haproxy", "node3"}, strings.Fields(s.run(t, "docker compose ps --services")))
}

// swapAddresses restarts two nodes so that each gets the address of the other, because Docker
// assigns the lowest free one. Until HAProxy has noticed, the first node answers for the second.
func swapAddresses(t *testing.T, s *shell) {
	address := func(node string) netip.Addr {
		return netip.MustParseAddr(s.run(t, "docker inspect $(docker compose ps --quiet "+node+") "+
			"--format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}'"))
	}
	low, high := "node1", "node2"
	if address(high).Less(address(low)) {
		low, high = high, low
	}
	s.run(t, "docker compose kill node1 node2")
	for _, node := range []string{high, low} {
		s.run(t, "docker compose up --wait "+node+"\n"+curl+"$(docker compose port "+node+" 9090)/-/ready\n"+write)
	}
	_, err := s.try(t.Context(), "docker compose exec -T node1 deucalion healthcheck '--url=haproxy:8405/-/ready?node=node2'")
	require.ErrorContains(t, err, "503", "the answer of another node passed the health check")
}

// TestClusterForTestsWithBadFlag checks that "up --wait" fails, and that the log names the flag.
func TestClusterForTestsWithBadFlag(t *testing.T) {
	requireEngine(t)
	s := newShell(t, ".", "COMPOSE_PROJECT_NAME="+runID+"-bad-flag", "DEUCALION_FLAGS=--no-such-flag")
	s.run(t, "export COMPOSE_FILE=deploy/compose/compose.test.yaml DEUCALION_IMAGE="+runID+":own")
	docker(t, "build", "--file", current+"/deploy/docker/Dockerfile", "--target=prebuilt", "--tag", runID+":own", current)
	_, err := s.try(t.Context(), "docker compose up --wait")
	require.ErrorContains(t, err, "exited")
	require.Contains(t, s.run(t, "docker compose logs node1 node2 node3"), "such-flag")
	require.NotContains(t, docker(t, "images"), runID+"-bad-flag", "DEUCALION_IMAGE must replace the build")
}
