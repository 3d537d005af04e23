// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"cmp"
	"errors"
	"testing"
	"time"
	_ "unsafe" // for go:linkname

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/history/backup"
)

// operation is work that grows with the data. Each of its three cells either has a limit, or says why
// it does not apply.
type operation struct {
	name   string
	nodes  int  // 0 stands for 1
	bucket bool // whether the cluster has long-term storage

	prepare []func(*trial)
	run     func(command) error // runs the operation or waits for it; called again after a kill
	check   func(*trial)        // optional

	// outlasts is a fixed deadline that once ended the operation, or that might.
	outlasts time.Duration
	notSlow  string
	// slowBlocks and slowSeries, if set, give the slow run more data, and so a lower latency. A single
	// read must not look like a stall.
	slowBlocks, slowSeries int
	longPolls              bool // whether a single node waits for itself with transport.LongPoll

	killsNode bool // whether a kill hits the node, and not only the command
	notKilled string
	// snapshotAge, if set, scales the time between Raft snapshots down to that of a block. A node keeps
	// its own work only through them.
	snapshotAge time.Duration

	perOldBlock allowance
	notRoutine  string
}

// allowance is what one more old block may add to routine work.
type allowance struct {
	share    float64 // of the bytes of the block
	requests float64
}

const (
	// metadataShare covers the meta.json of a block and its entries in lists, but not its index.
	metadataShare = 0.03

	readsEverything = "its purpose is to read every block"
	changesNothing  = "it stores nothing, so the user repeats it, if need be for a shorter time range"
	readsNoBlocks   = "it reads no old blocks, as TestOperationsWithOldBlocks shows"
)

type steps = []func(*trial)

var operations = []operation{
	{
		name: "start", prepare: steps{(*trial).storeLocally, (*trial).stopVictim}, run: command.awaitReady, check: (*trial).requireOld,
		notSlow: readsNoBlocks, notKilled: readsNoBlocks, perOldBlock: allowance{share: metadataShare},
	},
	{
		name: "repair", nodes: 3, prepare: steps{(*trial).storeLocally, (*trial).truncateLog, (*trial).corruptChunk},
		run: command.awaitReady, check: (*trial).requireOld,
		notSlow: readsNoBlocks, notKilled: readsNoBlocks, perOldBlock: allowance{share: metadataShare},
	},
	{
		name: "idle hour", bucket: true, prepare: steps{(*trial).storeInBucket}, run: command.idle, check: (*trial).requireOld,
		notSlow: readsNoBlocks, notKilled: readsNoBlocks, perOldBlock: allowance{metadataShare, 2},
	},
	{
		name: "replacement", nodes: 3, prepare: steps{(*trial).storeLocally, (*trial).truncateLog, (*trial).wipeVictim},
		run: command.awaitReady, check: (*trial).requireInstalled,
		outlasts: 5 * time.Minute, killsNode: true, notRoutine: readsEverything,
	},
	{
		name: "import", run: command.importBlocks, check: (*trial).requireOld,
		outlasts: 12 * time.Hour, slowSeries: 1000, notKilled: "one call is atomic, and so is one unit", notRoutine: readsEverything,
	},
	{
		name: "migration", prepare: steps{(*trial).storeAsPrometheus}, run: command.awaitMigration, check: (*trial).requireOld,
		outlasts: time.Hour, killsNode: true, snapshotAge: time.Second, notRoutine: readsEverything,
	},
	{
		name: "first backup", prepare: steps{(*trial).storeLocally}, run: command.backUp, check: (*trial).requireRestorable,
		outlasts: 12 * time.Hour, slowSeries: 1000, notRoutine: readsEverything,
	},
	{
		name: "daily backup", prepare: steps{(*trial).storeLocally, (*trial).takeBackup, (*trial).passDay},
		run:     command.backUp,
		notSlow: "it does a part of the first backup", notKilled: "it does a part of the first backup",
		perOldBlock: allowance{0.1, 1}, // It verifies the old blocks in turn.
	},
	{
		name: "backup verification", prepare: steps{(*trial).storeLocally, (*trial).takeBackup}, run: command.verifyBackup,
		outlasts: 10 * time.Minute, notKilled: changesNothing, notRoutine: readsEverything,
	},
	{
		name: "restore", prepare: steps{(*trial).storeLocally, (*trial).takeBackup, (*trial).newCluster},
		run: command.restore, check: (*trial).requireOld,
		outlasts: 12 * time.Hour, slowSeries: 1000, longPolls: true, notRoutine: readsEverything,
	},
	{
		name: "restore beside the bucket", bucket: true, prepare: steps{(*trial).storeInBucket, (*trial).takeBackup, (*trial).newCluster},
		run: command.restore, check: (*trial).requireOld,
		notSlow: readsNoBlocks, notKilled: readsNoBlocks, perOldBlock: allowance{2 * metadataShare, 8},
	},
	{
		name: "digest", nodes: 3, prepare: steps{(*trial).storeLocally}, run: command.digest,
		outlasts: 30 * time.Minute, notKilled: changesNothing, notRoutine: readsEverything,
	},
	{
		name: "scheduled check", nodes: 3, prepare: steps{(*trial).storeLocally, (*trial).scheduleChecks}, run: command.awaitScheduledCheck,
		outlasts: 15 * time.Minute, notKilled: "one check is one unit, whose size the leader limits", notRoutine: readsEverything,
	},
	{
		name: "preview of a delete", prepare: steps{(*trial).storeLocally}, run: command.previewDelete,
		outlasts: 5 * time.Minute, notKilled: changesNothing, notRoutine: readsEverything,
	},
	{
		name: "cleanup", nodes: 3, prepare: steps{(*trial).storeLocally, (*trial).deleteOneSeries}, run: command.clean, check: (*trial).requireDeleted,
		outlasts: 30 * time.Minute, killsNode: true, snapshotAge: time.Second, notRoutine: readsEverything,
	},
	{
		name: "snapshot as XOR", prepare: steps{(*trial).storeLocally}, run: command.snapshotAsXOR,
		outlasts: 10 * time.Minute, notKilled: "a snapshot has the samples of one moment, so the next one cannot continue it", notRoutine: readsEverything,
	},
	{
		name: "delete in the bucket", bucket: true, prepare: steps{(*trial).storeInBucket, (*trial).deleteWithoutBucket},
		run: command.awaitBucketDelete, check: (*trial).requireDeleted,
		outlasts: 20 * time.Minute, killsNode: true, notRoutine: readsEverything,
	},
	{
		name: "count of hidden samples", bucket: true, prepare: steps{(*trial).storeInBucket, (*trial).shortenBucketRetention},
		run:      command.awaitHiddenCount,
		outlasts: 30 * time.Minute, slowBlocks: 60, killsNode: true, notRoutine: "it reads the index of every hidden block",
	},
}

const (
	fewBlocks, manyBlocks = 10, 100
	usualSeries           = 200
	// unitsPerLife is the number of blocks that an operation may process before it is killed.
	unitsPerLife = 3
)

//go:linkname restoreBatch github.com/deucaliondb/deucalion/history/backup.importLimit
var restoreBatch backup.BatchSize

// eachOperation runs a cell of each row, unless skip returns a reason.
func eachOperation(t *testing.T, skip func(operation) string, cell func(*testing.T, operation)) {
	for _, op := range operations {
		reason := skip(op)
		if reason != "" {
			t.Logf("not for %s: %s", op.name, reason)
			continue
		}
		if !testing.Short() || op.nodes == 0 { // Clusters take most of the CPU time.
			t.Run(op.name, func(t *testing.T) { cell(t, op) })
		}
	}
}

// usualCost returns the cost of op on a fast disk, and the size of a block.
func usualCost(t *testing.T, op operation, size dataSize) (used cost, blockBytes int64) {
	inTrial(t, op, size, func(x *trial) { used, blockBytes = x.measure(fastLatency, 0), x.blockBytes })
	if t.Failed() {
		t.FailNow()
	}
	return used, blockBytes
}

// TestOperationsOnSlowDisk delays every read and request so much that each operation lasts three
// times its deadline. It must finish.
func TestOperationsOnSlowDisk(t *testing.T) {
	skip := func(op operation) string {
		if testing.Short() && op.outlasts > time.Hour {
			return "too long for -short"
		}
		return op.notSlow
	}
	eachOperation(t, skip, func(t *testing.T, op operation) {
		require.Positive(t, op.outlasts, "the row needs outlasts or notSlow")
		op.snapshotAge = 0
		size := dataSize{cmp.Or(op.slowBlocks, fewBlocks), cmp.Or(op.slowSeries, usualSeries)}
		fast, _ := usualCost(t, op, size)
		require.Positive(t, fast.depth, "the meter has seen no reads")
		duration := 3 * op.outlasts
		latency := time.Duration(1.1 * float64(duration) / fast.depth).Round(time.Millisecond)
		inTrial(t, op, size, func(x *trial) {
			switch {
			case len(x.machines) > 1: // After a skip, nodes would take each other for dead.
			case duration <= 30*time.Minute: // A skip cuts the running read short, which shows with few reads.
			case op.longPolls: // A skip ends the running poll, so the next one must have time to finish.
				x.stretch, x.awake = 10, transport.LongPollTimeout+time.Second
			default:
				x.stretch = 30
			}
			x.measure(latency, duration)
		})
	})
}

// TestOperationsWithKills kills each operation whenever it has read as much as three blocks take. It
// must finish, and read at most twice as much as an undisturbed run.
func TestOperationsWithKills(t *testing.T) {
	defer func(usual backup.BatchSize) { restoreBatch = usual }(restoreBatch)
	restoreBatch.Count = 1 // The real limit is in gigabytes, which a single large block reaches.
	eachOperation(t, func(op operation) string { return op.notKilled }, func(t *testing.T, op operation) {
		once, _ := usualCost(t, op, dataSize{fewBlocks, usualSeries})
		inTrial(t, op, dataSize{fewBlocks, usualSeries}, func(x *trial) {
			x.meter.reset(fastLatency)
			for kills := 0; ; kills++ {
				err := x.attempt(op.run, x.meter.after(once.bytes*unitsPerLife/fewBlocks), trialSlack)
				used := x.meter.total()
				require.LessOrEqual(x, used.bytes, 2*once.bytes, "bytes after %d kills", kills)
				if !errors.Is(err, errTrialKilled) {
					x.Logf("%d kills: %d bytes", kills, used.bytes)
					require.NoError(x, err)
					require.Positive(x, kills)
					break
				}
			}
			x.checkOutcome()
		})
	})
}

// TestOperationsWithOldBlocks compares routine work with 10 and with 100 old blocks.
func TestOperationsWithOldBlocks(t *testing.T) {
	eachOperation(t, func(op operation) string { return op.notRoutine }, func(t *testing.T, op operation) {
		few, blockBytes := usualCost(t, op, dataSize{fewBlocks, usualSeries})
		many, _ := usualCost(t, op, dataSize{manyBlocks, usualSeries})
		const added = manyBlocks - fewBlocks
		share := float64(many.bytes-few.bytes) / added / float64(blockBytes)
		requests := float64(many.requests-few.requests) / added
		t.Logf("each old block adds %.1f%% of its bytes, and %.1f requests", 100*share, requests)
		require.LessOrEqual(t, share, op.perOldBlock.share, "share of each old block that is read")
		require.LessOrEqual(t, requests, op.perOldBlock.requests, "requests for each old block")
	})
}
