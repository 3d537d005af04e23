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

const (
	installGuide    = "install.md"
	operationsGuide = "configure.md"
	// clusterShell is how the guides tell the reader to begin in each new shell.
	clusterShell = "cd ~/deucalion-cluster\nsource operator/env\n"
)

// blocks returns the code blocks in a section of a how-to guide.
func blocks(t *testing.T, page, heading string) []string {
	t.Helper()
	text, err := os.ReadFile("../../../docs/how-to/" + page)
	require.NoError(t, err)
	return blocksIn(t, string(text), heading)
}

var codeBlock = regexp.MustCompile("(?ms)^( *)```(?:sh|yaml|ini)\n(.*?)^ *```$")

// blocksIn returns the code blocks in a section of a page, without the indentation of a list.
func blocksIn(t *testing.T, page, heading string) []string {
	t.Helper()
	_, section, _ := strings.Cut(page, "## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	var found []string
	for _, m := range codeBlock.FindAllStringSubmatch(section, -1) {
		indent, code := m[1], m[2]
		found = append(found, strings.ReplaceAll("\n"+code, "\n"+indent, "\n")[1:])
	}
	require.NotEmpty(t, found, "no code under %q", heading)
	return found
}

// site holds the machines of the installation guide.
type site struct {
	nodes                 []*machine
	balancer, workstation *machine
	profile               string // The commands that the reader repeats in each new shell.
	credentials           string // The directory with curlrc, ca.pem and the passwords.
}

// newSite boots the machines, and gives the workstation ssh access to the others.
func newSite(t *testing.T, image string) *site {
	t.Helper()
	all := startMachines(t, image, "node1", "node2", "node3", "metrics", "workstation")
	s := &site{nodes: all[:3], balancer: all[3], workstation: all[4], profile: clusterShell, credentials: "operator"}
	s.grantSSH(t, all[:4])
	return s
}

// curl returns the start of a command that calls the cluster as the user admin.
func (s *site) curl() string { return "curl -K " + s.credentials + "/curlrc -sS " }

// grantSSH lets the reader log in to servers from the workstation.
func (s *site) grantSSH(t *testing.T, servers []*machine) {
	t.Helper()
	key := s.workstation.must(t, "[ -e ~/.ssh/id_ed25519 ] || ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519\n"+
		"cat ~/.ssh/id_ed25519.pub")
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
	query := s.curl() + url + "/api/v1/query --data-urlencode 'query=" + expr + "'"
	s.workstation.await(t, s.profile+query, strconv.Quote(strconv.Itoa(want))+"]")
}

// awaitHealthy waits until all nodes are ready and the load balancer uses them.
func (s *site) awaitHealthy(t *testing.T) {
	t.Helper()
	s.workstation.await(t, s.profile+`for node in $NODES; do
		`+s.curl()+`-f "https://$node:9090/-/ready"
		`+s.curl()+`-f "https://$node:9090/api/v1/cluster" | jq -e '.data.reachable_voters == 3'
		curl -fsS 'http://metrics:8404/stats;csv' | grep "^nodes,$node,.*,UP,"
	done`, "")
}

// leader returns the machine of the current leader.
func (s *site) leader(t *testing.T) *machine {
	t.Helper()
	s.workstation.await(t, s.profile+s.curl()+balancerURL+"/api/v1/cluster | jq -r .data.leader | tee ~/leader", "node")
	name := strings.TrimSpace(s.run(t, "cat ~/leader"))
	i := slices.IndexFunc(s.nodes, func(n *machine) bool { return n.name == name })
	require.GreaterOrEqual(t, i, 0, name)
	return s.nodes[i]
}

// startsDuring returns how often each node starts during f.
func (s *site) startsDuring(t *testing.T, f func()) []int {
	t.Helper()
	starts := func(n *machine) int { return n.logged(t, "--unit=deucalion", `msg="Starting Deucalion"`) }
	counts := make([]int, len(s.nodes))
	for i, n := range s.nodes {
		counts[i] = -starts(n)
	}
	f()
	for i, n := range s.nodes {
		counts[i] += starts(n)
	}
	return counts
}

// restartUnnoticed checks that commands restart each node once, and that no write of metric fails.
func (s *site) restartUnnoticed(t *testing.T, metric string, commands ...string) {
	t.Helper()
	s.awaitHealthy(t)
	failed := s.writeDuring(t, metric, func() {
		require.Equal(t, []int{1, 1, 1}, s.startsDuring(t, func() { s.run(t, commands...) }))
	})
	require.Empty(t, failed, "clients must see no interruption")
}
