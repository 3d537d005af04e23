// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package quarantine

import (
	"cmp"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// crashesFile stores the crashes that this node knows of. It does not use the Raft log, because
	// the quarantine matters most when there is no quorum.
	crashesFile = "ends.json"
	// survivalTime is how long this node must outlive a crash before it persists having witnessed
	// it, because the nodes do not stop at exactly the same time in a power cut.
	survivalTime = 2 * time.Second
	// saveRetryInterval is the delay after a failure to write crashesFile.
	saveRetryInterval = time.Minute
)

// loadCrashes reads the earlier crashes from the file, and appends the crash of the previous run, if
// any.
func (q *Quarantine) loadCrashes() {
	var crashes []Crash
	name := filepath.Join(q.opts.Dir, crashesFile)
	b, err := os.ReadFile(name)
	if err == nil {
		err = json.Unmarshal(b, &crashes)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		q.opts.Logger.Warn("Failed to read this node's crash history", "file", name, "err", err)
	}
	last := q.opts.Last
	if last != nil {
		q.opts.Logger.Warn("The previous run of this node crashed", "at", last.At, "in_flight", workNames(last.Doing),
			"memory_used", last.UsedBytes, "memory_limit", last.LimitBytes)
		e := Crash{Node: q.id, InflightCrash: *last}
		slices.SortStableFunc(e.Doing, func(a, b protocol.InflightWork) int { return cmp.Compare(btoi(b.First), btoi(a.First)) })
		e.Doing = e.Doing[:min(len(e.Doing), maxWorkItems)]
		crashes = append(crashes, e)
	}
	q.mu.Lock()
	for _, e := range crashes {
		q.addLocked(e)
	}
	q.mu.Unlock()
	if last != nil {
		_ = q.saveCrashes() // It logs a failure, and saveLoop retries.
	}
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}

// saveCrashes durably writes the known crashes to the file.
func (q *Quarantine) saveCrashes() error {
	q.saveMu.Lock()
	defer q.saveMu.Unlock()
	q.mu.Lock()
	known := q.crashesLocked()
	q.mu.Unlock()
	var crashes []Crash
	for _, e := range known {
		if time.Since(e.when) < survivalTime {
			if e.Witnessed = false; e.Guessed && len(e.Cleared) == 0 {
				continue
			}
		}
		crashes = append(crashes, e)
	}
	name := filepath.Join(q.opts.Dir, crashesFile)
	b, err := json.Marshal(crashes)
	if err == nil {
		err = durable.ReplaceFile(name, b)
	}
	if err != nil {
		q.saveFailures.Inc()
		q.opts.Logger.Warn("Failed to write this node's crash history", "file", name, "err", err)
	}
	return err
}

// saveLoop writes the file survivalTime after each change.
func (q *Quarantine) saveLoop() {
	for {
		select {
		case <-q.ctx.Done():
			return
		case <-q.saveNeeded:
		}
		timeutil.Sleep(q.ctx, survivalTime)
		for q.ctx.Err() == nil && q.saveCrashes() != nil {
			timeutil.Sleep(q.ctx, saveRetryInterval)
		}
	}
}
