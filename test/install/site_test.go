// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build linux

package install_test

import (
	"context"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/internal/simhost"
	"github.com/deucaliondb/deucalion/test/netns"
)

const (
	installGuide = "high-availability.md"
	delay        = 2 * time.Millisecond // One way, between two nodes.
)

// blocks returns the code blocks in a section of a how-to guide.
func blocks(t *testing.T, page, heading string) []string {
	t.Helper()
	text, err := os.ReadFile("../../docs/how-to/" + page)
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(text), "## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	var found []string
	for _, m := range regexp.MustCompile("(?ms)^```(?:sh|yaml)\n(.*?)^```$").FindAllStringSubmatch(section, -1) {
		found = append(found, m[1])
	}
	require.NotEmpty(t, found, "%s has no code under %q", page, heading)
	return found
}

// site holds the machines of the installation guide.
type site struct {
	nodes                 []*simhost.Machine
	balancer, workstation *simhost.Machine
	profile               string // The commands that the reader repeats in each new shell.
}

func newSite(t *testing.T) *site {
	t.Helper()
	net, err := netns.New(91, 5)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, net.Close()) })
	var servers []*simhost.Machine
	for i, name := range []string{"node1", "node2", "node3", "metrics"} {
		stop, err := net.Delay(net.Hosts[i], delay/2) // A packet crosses two links.
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, stop()) })
		servers = append(servers, simhost.Start(t, net.Hosts[i], name))
	}
	return &site{
		nodes: servers[:3], balancer: servers[3],
		workstation: simhost.StartWorkstation(t, net.Hosts[4], servers),
		profile:     blocks(t, installGuide, "Name the machines")[0],
	}
}

// run runs commands in the reader's shell.
func (s *site) run(t *testing.T, commands ...string) string {
	t.Helper()
	return s.workstation.Must(t, s.profile+strings.Join(commands, "\n"))
}

// fails checks that commands fail in the reader's shell, with want in their output.
func (s *site) fails(t *testing.T, commands, want string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	out, err := s.workstation.Run(ctx, s.profile+commands)
	require.NoError(t, ctx.Err(), out)
	require.Error(t, err, out)
	require.Contains(t, out, want)
}

// awaitValue waits until expr has the value want at the server with the given URL.
func (s *site) awaitValue(t *testing.T, url, expr string, want int) {
	t.Helper()
	query := "curl -K curlrc -sS " + url + "/api/v1/query --data-urlencode 'query=" + expr + "'"
	s.workstation.AwaitOutput(t, s.profile+"sleep 0.5\n"+query, strconv.Quote(strconv.Itoa(want))+"]")
}

// restartedBy returns the names of the nodes whose service is started again during f.
func (s *site) restartedBy(t *testing.T, f func()) (names []string) {
	t.Helper()
	const pid = "cat /run/deucalion.unit"
	var before []string
	for _, n := range s.nodes {
		before = append(before, n.Must(t, pid))
	}
	f()
	for i, n := range s.nodes {
		if n.Must(t, pid) != before[i] {
			names = append(names, n.Name)
		}
	}
	return names
}
