// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import (
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/netns"
	"github.com/deucaliondb/deucalion/test/framework/simhost"
)

const (
	// operatorShell prepares the shell that the pages assume.
	operatorShell = "cd ~/deucalion-cluster\nsource operator/env\n"
	installNodes  = "deucalion apply . --no-start=node1 --no-start=node2 --no-start=node3"
	startNodes    = `for node in $NODES; do ssh -n "$node" sudo systemctl enable --now deucalion; done`
	pushConfig    = "deucalion config push operator/config"
	historyDays   = 12
)

var nodeNames = []string{"node1", "node2", "node3"}

// addToTSDBSection returns a command that adds indented lines to storage.tsdb in the configuration.
func addToTSDBSection(lines string) string {
	const file = " operator/config/prometheus.yml"
	addSection := "grep -qx '  tsdb:'" + file + ` || printf 'storage:\n  tsdb:\n' >>` + file
	return addSection + "\nsed -i '/^  tsdb:$/r /dev/stdin'" + file + " <<END\n" + lines + "END"
}

// site is a workstation with a cluster directory from "deucalion init", and the machines that it
// reaches by ssh.
type site struct {
	*testing.T
	workstation *simhost.Machine
	machines    map[string]*simhost.Machine
}

// newSite starts the machines of three nodes and any others, but installs nothing on them.
func newSite(t *testing.T, others ...string) *site {
	t.Helper()
	if err := netns.Check(); err != nil {
		t.Skip(err)
	}
	names := slices.Concat(nodeNames, others)
	net, err := netns.Create(len(names) + 1)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, net.Close()) })
	s := &site{T: t, workstation: simhost.StartWorkstation(t, net.Hosts[0]), machines: map[string]*simhost.Machine{}}
	for i, name := range names {
		s.machines[name] = simhost.Start(t, net.Hosts[i+1], name)
	}
	s.connect()
	s.workstation.Must(t, `cd
		echo '!<arch>' >deucalion.deb
		apt-get install -y ./deucalion.deb
		deucalion init ~/deucalion-cluster node1 node2 node3
		mv deucalion.deb deucalion-cluster/`)
	return s
}

// newCluster returns a site whose nodes run, and have a small history.
func newCluster(t *testing.T, others ...string) *site {
	t.Helper()
	s := newSite(t, others...)
	s.run(installNodes, startNodes, pushConfig)
	s.importHistory(1)
	return s
}

func (s *site) connect() {
	simhost.Connect(s.T, append(slices.Collect(maps.Values(s.machines)), s.workstation)...)
}

func (s *site) powerOff(names ...string) {
	for _, name := range names {
		s.machines[name].PowerOff(s.T)
	}
	s.connect()
}

// provision gives the name and address of a machine that is off to a new one.
func (s *site) provision(name string) {
	s.machines[name] = simhost.Start(s.T, s.machines[name].Host, name)
	s.connect()
}

// run runs commands in the operator's shell, and returns their output.
func (s *site) run(commands ...string) string {
	s.Helper()
	text := strings.Join(commands, "\n")
	out := s.workstation.Must(s.T, operatorShell+text)
	s.Logf("$ %s\n%s", text, out)
	return out
}

// on runs commands on a machine, as a user who has logged in by ssh.
func (s *site) on(machine string, commands ...string) string {
	s.Helper()
	return s.run(overSSH(machine, commands...))
}

func overSSH(machine string, commands ...string) string {
	return "ssh " + machine + " \"$(cat <<'COMMANDS'\nset -e\n" + strings.Join(commands, "\n") + "\nCOMMANDS\n)\""
}

// await repeats a command in the operator's shell until it succeeds and prints want.
func (s *site) await(command, want string) {
	s.Helper()
	s.workstation.AwaitOutput(s.T, operatorShell+"sleep 0.3\n"+command, want)
	s.Logf("$ %s\n... %s", command, want)
}

// awaitValue waits until expr has the value want on each of the nodes.
func (s *site) awaitValue(expr string, want int, nodes ...string) {
	s.Helper()
	for _, node := range nodes {
		query := "curl -K operator/curlrc -sS https://" + node + ":9090/api/v1/query --data-urlencode 'query=" + expr + "'"
		s.await(query, fmt.Sprintf(`,"%d"]`, want))
	}
}

// awaitIntact waits until the nodes are the voters, scrape each other, and serve the whole history.
func (s *site) awaitIntact(nodes ...string) {
	s.Helper()
	s.await("deucalion peers --wait-for-agreement -o json | jq -c 'map(select(.voter and .alive).id) | sort'", `["`+strings.Join(nodes, `","`)+`"]`)
	s.awaitValue("sum(count_over_time(history[30d]))", historyDays, nodes...)
	s.awaitValue(fmt.Sprintf("count(timestamp(up) > %d) > bool 0", time.Now().Unix()), 1, nodes...)
}

// importHistory imports one block for each of the last historyDays. Their samples cannot be
// compressed.
func (s *site) importHistory(samplesPerDay int) {
	s.Helper()
	dir, rng := s.TempDir(), rand.New(rand.NewPCG(1, 1))
	for age := 1; age <= historyDays; age++ {
		w, err := tsdb.NewBlockWriter(slog.New(slog.DiscardHandler), dir, tsdb.DefaultBlockDuration)
		require.NoError(s, err)
		start := time.Now().AddDate(0, 0, -age).Truncate(2 * time.Hour).UnixMilli()
		app, series := w.Appender(s.Context()), labels.FromStrings("__name__", "history")
		for i := range int64(samplesPerDay) {
			_, err = app.Append(0, series, start+i, rng.NormFloat64())
			require.NoError(s, err)
		}
		require.NoError(s, app.Commit())
		_, err = w.Flush(s.Context())
		require.NoError(s, err)
		require.NoError(s, w.Close())
	}
	s.run("deucalion import " + dir)
}

// procedure holds the commands of a section of the manual.
type procedure struct {
	t        *testing.T
	text     string
	commands []string // Each sh block, each command of a console block, and each code span.
}

var (
	codeBlock     = regexp.MustCompile("(?ms)^ *```.*?```$")
	consolePrompt = regexp.MustCompile(`(?m)^ *\$ (.*)$`)
	codeSpan      = regexp.MustCompile("`([^`\n]+)`")
)

// procedure returns a section of a page in docs/, up to the next heading.
func (s *site) procedure(page, heading string) procedure {
	s.Helper()
	commands, text := guide(s.T, page, heading)
	matches := slices.Concat(
		consolePrompt.FindAllStringSubmatch(text, -1),
		codeSpan.FindAllStringSubmatch(codeBlock.ReplaceAllString(text, ""), -1))
	for _, m := range matches {
		commands = append(commands, m[1])
	}
	return procedure{s.T, text, commands}
}

// command returns the first command that contains part.
func (p procedure) command(part string) string {
	p.t.Helper()
	i := slices.IndexFunc(p.commands, func(c string) bool { return strings.Contains(c, part) })
	require.GreaterOrEqual(p.t, i, 0, "no command with %q in:\n%s", part, p.text)
	return strings.TrimSpace(p.commands[i])
}

// snapshotName matches the name of a user snapshot.
var snapshotName = regexp.MustCompile(`\d{8}T\d{6}Z-[0-9a-f]{16}`)
