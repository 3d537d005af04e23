// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package power_test

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// operation is an activity that a fault interrupts.
type operation struct {
	name string
	// reach returns once the operation is in progress, and fails the test if that never happens.
	reach      func(*rack) moment
	firstStart bool // The nodes must never have run.
	needsPeers bool
	needsWAL   bool
	short      bool // Whether it also runs with -short.
}

// moment is a point within an operation.
type moment struct {
	node        *local.Server
	description string
	resume      func() // Lets the operation continue.
	check       func() // An additional check after the restart, or nil.
	firstStart  bool   // See operation.firstStart.
}

var (
	operations = []operation{
		{name: "during the bootstrap", reach: step{path: `/raft\b`, last: `/cluster-id`, opens: 20}.reach, firstStart: true},
		{name: "during writes", reach: func(r *rack) moment { return r.afterAcks(r.load.written, 60) }, short: true},
		{name: "during a log rotation", reach: step{path: `/raft/wal`, opens: 3}.reach, needsWAL: true, short: true},
		{name: "during a flush", reach: step{path: `/live/`, function: "flushMemtable", opens: 16}.reach, short: true},
		{name: "during a Raft snapshot", reach: step{path: `/snapshots-raft($|/\d)`, opens: 60}.reach, short: true},
		{name: "during an import", reach: step{path: `/imports/`, opens: 70}.reach},
		{name: "during an upload", reach: step{path: `/bucket/`, function: "bucket.Put", opens: 11}.reach, short: true},
		{name: "during deletes", reach: func(r *rack) moment { return r.afterAcks(r.load.deleted, 4) }, short: true},
		{name: "during a compaction", reach: step{path: `/live/`, function: "CompactOne", opens: 16}.reach},
		{name: "during a cleanup", reach: (*rack).reachCleanup},
		{name: "during a catch-up", reach: (*rack).reachCatchUp, needsPeers: true},
		{name: "during a restart", reach: (*rack).reachRestart},
	}
	afterCopies = operation{name: "after a backup and a user snapshot", reach: (*rack).takeCopies}
)

var blockDir = regexp.MustCompile(`.*/[0-9A-Z]{26}[^/]*`)

// step identifies the steps of an operation by the files that it opens.
type step struct {
	path string // Regular expression for the file name.
	// function must be on the stack, unless it is empty. It distinguishes operations that write to
	// the same directory.
	function string
	// opens is the number of matching opens from which the seed chooses.
	opens int
	// An operation that does not recur is delimited by optional regular expressions: no open before
	// first counts, and last is chosen if the operation has fewer steps than the seed asks for.
	first, last string
}

// reach starts any stopped nodes, and blocks the first node that gets to a seeded step.
func (s step) reach(r *rack) moment {
	pattern, first, last := regexp.MustCompile(s.path), regexp.MustCompile(s.first), regexp.MustCompile(s.last)
	chosen := 1 + r.rng.IntN(s.opens)
	p := newTrap(r.t, r.disks)
	r.launch()
	var i int
	var path string
	begun, seen := make([]bool, len(r.Nodes)), make([]int, len(r.Nodes))
	unrelated := map[string]bool{} // Blocks of other operations. Each saves many stack dumps.
	p.await(func(pid int, name string) bool {
		i = slices.IndexFunc(r.Nodes, func(n *local.Server) bool { return n.PID() == pid })
		if i < 0 {
			return false
		}
		path = strings.TrimPrefix(name, r.dir)
		begun[i] = begun[i] || first.MatchString(path)
		if !begun[i] || !pattern.MatchString(path) {
			return false
		}
		block := blockDir.FindString(path)
		if unrelated[block] || s.function != "" && !r.opensIn(r.clients[i], s.function) {
			unrelated[block] = block != ""
			return false
		}
		seen[i]++
		isLast := s.last != "" && last.MatchString(path)
		return seen[i] == chosen || isLast
	})
	description := fmt.Sprintf("opens %s (step %d)", path, seen[i])
	return moment{node: r.Nodes[i], description: description, resume: p.release}
}

// opensIn reports whether a goroutine of a node is opening a file from within function.
func (r *rack) opensIn(c *client.Client, function string) bool {
	resp, err := c.Get(r.t.Context(), "/debug/pprof/goroutine", url.Values{"debug": {"2"}})
	require.NoError(r.t, err)
	for stack := range strings.SplitSeq(string(resp.Body), "\n\n") {
		if strings.Contains(stack, "syscall.openat(") && strings.Contains(stack, function+"(") {
			return true
		}
	}
	return false
}

// afterAcks returns immediately after a seeded number of acknowledgments, while more requests
// arrive. Writes and deletes only append to the Raft log, so they open no file for a trap to catch.
func (r *rack) afterAcks(acks <-chan struct{}, most int) moment {
	count := 1 + r.rng.IntN(most)
	for range count {
		select {
		case <-acks:
		case <-time.After(timeout):
			r.t.Fatal("no request was acknowledged")
		}
	}
	node := r.Nodes[r.rng.IntN(len(r.Nodes))]
	return moment{node: node, description: fmt.Sprintf("and its peers acknowledged %d", count), resume: func() {}}
}

// reachRestart interrupts the recovery from a power cut. That cut follows a new Raft snapshot with a
// memtable file on every node. Other rounds rarely have one, because a snapshot flushes a memtable
// that has deletes.
func (r *rack) reachRestart() moment {
	r.load.stop()
	r.load = r.startWrites()
	began := time.Now()
	for _, n := range r.Nodes {
		r.await("a new memtable file of "+n.Name, func(context.Context) error {
			files, err := filepath.Glob(filepath.Join(n.Dir, "snapshots-raft/*[0-9]/data/blocks/*/memtable"))
			require.NoError(r.t, err)
			for _, name := range files {
				if info, err := os.Stat(name); err == nil && info.ModTime().After(began) {
					return nil
				}
			}
			return os.ErrNotExist
		})
	}
	r.cutPower(r.afterAcks(r.load.written, 10))
	r.load = r.startLoad()
	return step{path: `^/n\d/`, last: `/queries.active`, opens: 80}.reach(r)
}

func (r *rack) reachCleanup() moment {
	r.load.repeat(300*time.Millisecond, func(ctx context.Context, c *client.Client) { _ = c.Clean(ctx) })
	return step{path: `/live/`, function: "cleanOnce", opens: 16}.reach(r)
}

// reachCatchUp keeps a follower down until the other nodes have truncated the entries that it needs.
func (r *rack) reachCatchUp() moment {
	leader := harness.Leader(r.t, r.Cluster)
	behind := r.Followers(leader)[0]
	require.NoError(r.t, behind.Kill())
	harness.Progress(r.t, r.ledger, 10)
	last := harness.Metrics(r.t, leader).Sum("deucalion_raft_last_log_index")
	burst := r.ledger.StartWriters(ledger.Load{
		Targets: harness.Clients(r.t, r.Followers(behind)), Writers: 1, Series: 1, Samples: 1, Extras: true,
	})
	defer burst.Stop()
	harness.Progress(r.t, r.ledger, 300) // The log retains at least 256 entries.
	burst.Stop()
	for _, n := range r.Followers(behind) {
		r.awaitAbove(n, "deucalion_raft_first_log_index", last+1)
	}
	// The catch-up is nearly over when the node opens a block that it has linked from the snapshot.
	return step{first: `/incoming/`, path: `/snapshots-raft|/live/\w+-`, last: `/live/.*/index$`, opens: 100}.reach(r)
}

// awaitAbove waits until a metric of n exceeds limit.
func (r *rack) awaitAbove(n *local.Server, metric string, limit float64) {
	r.await(metric+" of "+n.Name, func(context.Context) error {
		value := harness.Metrics(r.t, n).Sum(metric)
		if value <= limit {
			return fmt.Errorf("have %v, want more than %v", value, limit)
		}
		return nil
	})
}

// takeCopies returns as soon as a backup and a user snapshot have reported success. They are on
// different disks, and the load is stopped, so that no later sync saves them by chance.
func (r *rack) takeCopies() moment {
	r.afterAcks(r.load.deleted, 1)
	r.load.stop()
	node, bin, backups := r.Nodes[0], os.Getenv("DEUCALION_BIN"), filepath.Join(r.shared.dir, "backups")
	require.NoError(r.t, command(bin, "backup", "--url="+node.Addr, "--to="+backups))
	name, err := r.clients[0].Snapshot(r.t.Context())
	require.NoError(r.t, err)
	snapshot := filepath.Join(node.Dir, "snapshots", name)
	wantSnapshot, wantBackup := checksums(r.t, snapshot), checksums(r.t, backups)
	return moment{node: node, description: "reported success", resume: func() {}, check: func() {
		require.Equal(r.t, wantSnapshot, checksums(r.t, snapshot), "files of the user snapshot")
		require.Equal(r.t, wantBackup, checksums(r.t, backups), "files of the backup")
		require.NoError(r.t, command(bin, "backup", "verify", "--from="+backups))
	}}
}
