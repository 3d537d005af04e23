// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/stretchr/testify/require"
)

// This file has the steps of the walks in which a bit of a block flips on one node.

// corruption is a flipped bit, from its injection until its node is known to be intact.
type corruption struct {
	*machine
	file    string // Relative to the data directory.
	content []byte
	// queried is false while no client reads from the node, so that only its peers notice the fault.
	queried     bool
	failedQuery bool
	exits       int
}

func (r *walk) isCorrupt(m *machine) bool { return r.corruption != nil && r.corruption.machine == m }

// stepsWithCorruptBlock corrupts a block. While another node is absent, the repair has to wait, and
// the corruption outlasts this step.
func (r *walk) stepsWithCorruptBlock() bool {
	if !r.canLoseNode() || r.corruption != nil {
		return false
	}
	r.corruptBlock(pick(r.random, r.usuallyLeader(), pick(r.random, r.runningNodes()...)))
	r.takeSteps(r.random.IntN(4), r.dataSteps())
	r.awaitRepair()
	return true
}

// corruptBlock flips a bit in the chunks or the index of a block, if p has one. It writes in place,
// so that the bit also flips in the snapshots and imports that link to the file.
func (r *walk) corruptBlock(p *process) {
	r.checkIntact(p)
	r.removeSnapshots(0)
	name := pick(r.random, "chunks/000001", "chunks/000001", "index")
	// Drawn in advance, because the blocks depend on the order of goroutines.
	age, position, bit, queried := r.random.ExpFloat64(), r.random.Float64(), r.random.IntN(8), r.random.IntN(2) == 0
	files, err := filepath.Glob(filepath.Join(p.dir, "live", "??????????????????????????", name))
	require.NoError(r, err)
	if len(files) == 0 {
		return
	}
	slices.Reverse(files) // An absent node most likely lacks the newest blocks.
	path := files[int(age)%len(files)]
	content, err := os.ReadFile(path)
	require.NoError(r, err)
	offset := int(position * float64(len(content)))
	content[offset] ^= 1 << bit
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	require.NoError(r, err)
	_, err = f.WriteAt(content[offset:offset+1], int64(offset))
	require.NoError(r, errors.Join(err, f.Close()))

	r.corruption = &corruption{machine: p.m, file: path[len(p.dir):], content: content, queried: queried}
	r.unrepaired[p.m] = true
	r.announce("flip bit %d of byte %d of %d in %s on %s (leader: %t, queried: %t)",
		bit, offset, len(content), r.corruption.file, p.m.id, p.cluster.Roster.IsLeader(), queried)
	r.checkCorruptNode()
}

// isLive reports whether the node still has the corrupt file among its blocks.
func (c *corruption) isLive() bool {
	content, err := os.ReadFile(c.dir + c.file)
	return err == nil && bytes.Equal(content, c.content)
}

// restartCorruptNode acts as the process supervisor of the corrupt node, which may exit once.
func (r *walk) restartCorruptNode() {
	c := r.corruption
	if c == nil || c.fatalError() == nil {
		return
	}
	r.announce("restart %s, which has exited: %v", c.id, c.fatalError())
	c.exits++
	if c.exits > 1 {
		r.Fatalf("%s has exited twice for one corruption: %v", c.id, c.fatalError())
	}
	c.kill(false)
	c.start()
}

// checkCorruptNode requires the model's samples from the corrupt node, or an error until its repair.
func (r *walk) checkCorruptNode() {
	r.restartCorruptNode()
	c := r.corruption
	if c == nil || !c.queried {
		return
	}
	p := c.running.Load()
	ctx, cancel := context.WithTimeout(r.Context(), time.Second)
	defer cancel()
	if p.catchUp(ctx) != nil {
		return
	}
	got, err := readPoints(r.Context(), p.longTerm.Queryable)
	isRefusal := err != nil && !errors.Is(err, errWrongResult)
	if isRefusal && c.exits == 0 {
		c.failedQuery = true
		return
	}
	if err == nil {
		err = r.model.check(got, math.MinInt64)
	}
	if !errors.Is(err, errNotHiddenYet) {
		require.NoError(r, err, "%s has or had a corrupt block", c.id)
	}
}

// awaitRepair waits until the corrupt node is intact, unless it has to wait for an absent node.
func (r *walk) awaitRepair() {
	c := r.corruption
	if c == nil || len(r.absent) > 0 {
		return
	}
	c.queried = true
	r.checkCorruptNode()
	if !c.failedQuery && c.exits == 0 {
		c.running.Load().fsm.Storage().Scrub() // No query reads the bit, so it is left to the daily scrub.
	}
	r.await(func() error {
		r.restartCorruptNode()
		if c.isLive() {
			return fmt.Errorf("%s has not repaired %s", c.id, c.file)
		}
		problem := r.healthProblem()
		if problem != "" {
			return errors.New(problem)
		}
		return c.running.Load().fsm.Corruption()
	})
	r.awaitConsistencyCheck()
	for _, m := range r.machines {
		r.checkIntact(m.running.Load())
	}
	r.corruption = nil
	r.check()
}

// awaitConsistencyCheck requires that the next scheduled checks end the alarm that an unreadable block
// has raised.
func (r *walk) awaitConsistencyCheck() {
	const maxChecks = 5 // Each covers a limited time range.
	hasAlarm := func(m *machine) bool { return m.running.Load().metric(digestAlarm) > 0 }
	if slices.ContainsFunc(r.machines, hasAlarm) {
		// A scheduled check covers only the partitions that can get no more samples.
		r.writeFor(walkOutOfOrderWindow + 2*time.Hour)
		time.Sleep(awakeTime)
	}
	for checks := 0; slices.ContainsFunc(r.machines, hasAlarm); checks++ {
		require.Less(r, checks, maxChecks, "%s stays set after the repair", digestAlarm)
		r.writeFor(walkInterval)
		time.Sleep(awakeTime)
	}
}

// explainsFailedChecks reports whether corrupt blocks explain that n consistency checks of p have found
// unreadable data.
func (r *walk) explainsFailedChecks(p *process, n float64) bool {
	if r.corruption != nil {
		r.failedChecks[p] = n
	}
	return n <= r.failedChecks[p]
}

// claimRepair reports whether p may have repaired a corrupt block. Each corruption allows one process
// to do so. That can be a later one, if a compaction has left the file only in a Raft snapshot.
func (r *walk) claimRepair(p *process) bool {
	if r.unrepaired[p.m] && r.repairs[p.m] != p.incarnation {
		r.unrepaired[p.m], r.repairs[p.m] = false, p.incarnation
	}
	return r.repairs[p.m] == p.incarnation
}

// reportsEarlierRepair reports whether all of p's corrupt snapshots were set aside before it started.
// Each start counts them again, until a new snapshot has superseded them.
func (r *walk) reportsEarlierRepair(p *process) bool {
	before := r.damagedAtStart[p.m]
	isNew := func(name string) bool { return !slices.Contains(before, name) }
	return len(before) > 0 && !slices.ContainsFunc(damagedSnapshots(p), isNew)
}

func damagedSnapshots(p *process) []string {
	names, _ := filepath.Glob(filepath.Join(p.dir, "snapshots-raft", "*.damaged")) // The pattern is valid.
	return names
}
