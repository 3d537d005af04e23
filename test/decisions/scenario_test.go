// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package decisions

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"
)

func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, newScenario(t).runDirective)
	})
}

// scenario runs the commands that the package comment lists.
type scenario struct {
	*cluster
	t *testing.T

	lastFault  time.Time // When a fault last began or ended.
	blockStart time.Time
	output     strings.Builder // Of the current block.
	work       string          // As last printed.
	broken     string          // The first promise that was broken.
}

func newScenario(t *testing.T) *scenario { return &scenario{t: t} }

// runDirective runs a block of a file. Package datadriven has parsed its first line.
func (s *scenario) runDirective(_ *testing.T, d *datadriven.TestData) string {
	first := d.Cmd
	for _, arg := range d.CmdArgs {
		first += " " + arg.String()
	}
	return s.runBlock(first + "\n" + d.Input)
}

func (s *scenario) runBlock(block string) string {
	s.output.Reset()
	if s.cluster != nil {
		s.blockStart = s.now
	}
	for line := range strings.Lines(block) {
		words := strings.Fields(line)
		s.run(words[0], words[1:])
	}
	return cmp.Or(s.output.String(), "no change\n")
}

func (s *scenario) run(command string, args []string) {
	switch command {
	case "start":
		s.start(args)
	case "advance":
		s.advance(s.duration(args[0]))
	case "samples":
		s.printSamples(s.node(args[0]))
	default:
		s.changeFault(command, args)
		s.lastFault = s.now
	}
}

func (s *scenario) start(options []string) {
	set := settings{
		nodes:           3,
		islandAfter:     15 * time.Second,
		electionTimeout: 5 * time.Second,
		maxStaleness:    10 * time.Second,
		scrapeInterval:  time.Second,
	}
	for _, option := range options {
		name, value, _ := strings.Cut(option, "=")
		switch name {
		case "nodes":
			set.nodes = s.number(value)
		case "voters":
			set.voters = s.number(value)
		case "scrape-interval":
			set.scrapeInterval = s.duration(value)
		case "max-staleness":
			set.maxStaleness = s.duration(value)
		case "series":
			set.series = int64(s.number(value))
		case "island-after":
			set.islandAfter = s.duration(value)
		case "election-timeout":
			set.electionTimeout = s.duration(value)
		default:
			s.t.Fatalf("unknown option %q", name)
		}
	}
	set.voters = cmp.Or(set.voters, set.nodes)
	s.cluster = newCluster(set)
	for range 10 * time.Second / tick {
		s.step()
	}
	s.lastFault = s.now
	s.blockStart = s.now
	s.work = s.describeWork()
	s.print(s.work)
}

func (s *scenario) advance(d time.Duration) {
	for range d / tick {
		s.step()
		work := s.describeWork()
		if work != s.work {
			s.work = work
			s.print(work)
		}
		if s.broken != "" {
			continue
		}
		s.broken = s.brokenPromise(s.now.Sub(s.lastFault))
		if s.broken != "" {
			s.print("BROKEN: " + s.broken)
		}
	}
}

func (s *scenario) changeFault(command string, args []string) {
	switch command {
	case "stall", "resume":
		s.stalled = command == "stall"
	case "heal":
		s.heal()
	case "elect":
		if s.canLead(s.node(args[0])) {
			s.elect(s.node(args[0]))
		}
	case "cut":
		for _, to := range args[1:] {
			s.setLink(s.node(args[0]), s.node(to), true)
		}
	case "delay":
		require.LessOrEqual(s.t, s.duration(args[0]), maxReportDelay)
		for _, id := range args[1:] {
			s.node(id).delay = s.duration(args[0])
		}
	default:
		require.NotEmpty(s.t, args, "command %q has no node", command)
		for _, id := range args {
			s.changeNode(command, s.node(id))
		}
	}
}

func (s *scenario) changeNode(command string, n *node) {
	switch command {
	case "crash":
		n.crash()
	case "restart":
		n.crash()
		n.start()
	case "freeze", "thaw":
		if n.process != nil {
			n.frozen = command == "freeze"
		}
	case "isolate", "connect":
		for _, other := range s.all {
			s.setLink(n, other, command == "isolate")
			s.setLink(other, n, command == "isolate")
		}
	case "fill", "free":
		n.lowDisk = command == "fill"
	case "lag", "catch-up":
		n.lagging = command == "lag"
	case "skew":
		n.wrongClock = true
	case "lose-job":
		n.lostJob = true
	case "fail":
		n.failed = true
	default:
		s.t.Fatalf("unknown command %q", command)
	}
}

func (s *scenario) setLink(from, to *node, isCut bool) {
	if isCut && from != to {
		s.cut[link{from, to}] = true
	} else {
		delete(s.cut, link{from, to})
	}
}

func (s *scenario) heal() {
	s.stalled = false
	clear(s.cut)
	for _, n := range s.all {
		if n.process == nil || n.failed {
			n.start()
		}
		n.frozen = false
		n.lowDisk = false
		n.lagging = false
		n.wrongClock = false
		n.lostJob = false
		n.delay = 0
	}
}

func (s *scenario) describeWork() string {
	var scrapes []string
	for _, n := range s.where((*node).isRunning) {
		if n.scraped != 0 {
			scrapes = append(scrapes, n.id+"="+strconv.Itoa(n.scraped.count()))
		}
	}
	list := func(words []string) string { return cmp.Or(strings.Join(words, " "), "-") }
	islands := list(ids(s.where((*node).isIsland)))
	rulers := list(ids(s.where((*node).rules)))
	return fmt.Sprintf("islands: %-8s  rules: %-8s  scrapes: %s", islands, rulers, list(scrapes))
}

func (s *scenario) printSamples(n *node) {
	state := n.trigger
	fmt.Fprintf(&s.output, "%s has current samples: %t\n", n.id, state.HasCurrentSamples())
	fmt.Fprintf(&s.output, "its rules continue with old samples: %t, with recent ones: %t, with those and inherited alerts: %t\n",
		state.RulesCanContinue(false, false), state.RulesCanContinue(false, true), state.RulesCanContinue(true, true))
}

func (s *scenario) print(line string) {
	fmt.Fprintf(&s.output, "%5.1fs  %s\n", s.now.Sub(s.blockStart).Seconds(), line)
}

func (s *scenario) node(id string) *node {
	i := slices.IndexFunc(s.all, func(n *node) bool { return n.id == id })
	require.NotEqual(s.t, -1, i, "unknown node %q", id)
	return s.all[i]
}

func (s *scenario) duration(text string) time.Duration {
	d, err := time.ParseDuration(text)
	require.NoError(s.t, err)
	return d
}

func (s *scenario) number(text string) int {
	n, err := strconv.Atoi(text)
	require.NoError(s.t, err)
	return n
}
