// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && linux

package install_test

import (
	"context"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const installGuide = "high-availability.md"

// blocks returns the code blocks in a section of a how-to guide.
func blocks(t *testing.T, page, heading string) []string {
	t.Helper()
	text, err := os.ReadFile("../../../docs/how-to/" + page)
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(text), "## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	var found []string
	for _, m := range regexp.MustCompile("(?ms)^```(?:sh|yaml|ini)\n(.*?)^```$").FindAllStringSubmatch(section, -1) {
		found = append(found, m[1])
	}
	require.NotEmpty(t, found, "%s has no code under %q", page, heading)
	return found
}

// site holds the machines of the installation guide.
type site struct {
	nodes                 []*machine
	balancer, workstation *machine
	profile               string // The commands that the reader repeats in each new shell.
}

// newSite boots the machines, and gives the workstation ssh access to the others.
func newSite(t *testing.T, image string) *site {
	t.Helper()
	all := startMachines(t, image, "node1", "node2", "node3", "metrics", "workstation")
	s := &site{nodes: all[:3], balancer: all[3], workstation: all[4], profile: blocks(t, installGuide, "Name the machines")[0]}
	s.grantSSH(t, all[:4])
	return s
}

// grantSSH lets the reader log in to servers from the workstation.
func (s *site) grantSSH(t *testing.T, servers []*machine) {
	t.Helper()
	key := s.workstation.must(t, "ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519 && cat ~/.ssh/id_ed25519.pub")
	for _, server := range servers {
		server.must(t, "mkdir -m 700 .ssh && cat >.ssh/authorized_keys <<END\n"+key+"END")
	}
}

// run runs commands in the reader's shell.
func (s *site) run(t *testing.T, commands ...string) string {
	t.Helper()
	return s.workstation.must(t, s.profile+strings.Join(commands, "\n"))
}

// fails checks that commands fail in the reader's shell, with want in their output.
func (s *site) fails(t *testing.T, commands, want string) {
	t.Helper()
	out, err := s.workstation.run(t.Context(), s.profile+commands)
	require.NotErrorIs(t, err, context.DeadlineExceeded, out)
	require.Error(t, err, out)
	require.Contains(t, out, want)
}

// awaitValue waits until expr has the value want at the server with the given URL.
func (s *site) awaitValue(t *testing.T, url, expr string, want int) {
	t.Helper()
	query := "curl -K curlrc -sS " + url + "/api/v1/query --data-urlencode 'query=" + expr + "'"
	s.workstation.await(t, s.profile+query, strconv.Quote(strconv.Itoa(want))+"]")
}

// awaitHealthy waits until all nodes are ready and the load balancer uses them.
func (s *site) awaitHealthy(t *testing.T) {
	t.Helper()
	s.workstation.await(t, s.profile+`for node in $NODES; do
		curl -K curlrc -fsS "https://$node:9090/-/ready"
		curl -K curlrc -fsS "https://$node:9090/api/v1/cluster" | jq -e '.data.reachable_voters == 3'
		curl -fsS 'http://metrics:8404/stats;csv' | grep "^nodes,$node,.*,UP,"
	done`, "")
}

// leader returns the machine of the current leader.
func (s *site) leader(t *testing.T) *machine {
	t.Helper()
	s.workstation.await(t, s.profile+"curl -K curlrc -fsS "+balancerURL+"/api/v1/cluster | jq -r .data.leader | tee leader", "node")
	name := strings.TrimSpace(s.run(t, "cat leader"))
	i := slices.IndexFunc(s.nodes, func(n *machine) bool { return n.name == name })
	require.GreaterOrEqual(t, i, 0, name)
	return s.nodes[i]
}

// restartedBy returns the names of the nodes that are told to restart during f. It reads sudo's
// log, because systemd also restarts a failing node by itself.
func (s *site) restartedBy(t *testing.T, f func()) (names []string) {
	t.Helper()
	restarts := func(n *machine) int { return n.logged(t, "--identifier=sudo", "systemctl restart deucalion") }
	var before []int
	for _, n := range s.nodes {
		before = append(before, restarts(n))
	}
	f()
	for i, n := range s.nodes {
		if restarts(n) != before[i] {
			names = append(names, n.name)
		}
	}
	return names
}
