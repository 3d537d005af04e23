// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// progressTimeout is the time within which the cluster must work again after the last fault. Raft
// retries a follower that was unreachable every 10 s, and a catch-up from a snapshot takes two
// attempts: one starts the download, and the next installs it.
const progressTimeout = 30 * time.Second

// awaitProgress checks that a disturbance ends with its cause: within progressTimeout of the last
// repair, the cluster has a leader, no node is in island mode, and every node commits.
func (w *world) awaitProgress() {
	w.Helper()
	for {
		err := w.progressProblem()
		if err == nil {
			return
		}
		if since := time.Since(w.repairedAt); since > progressTimeout {
			w.Errorf("%s: no progress %s after the last fault: %v", time.Now().Format(time.TimeOnly), since.Round(time.Second), err)
			return
		}
		time.Sleep(250 * time.Millisecond)
	}
}

func (w *world) progressProblem() error {
	for _, m := range w.machines {
		err := m.use(func(p *process) error {
			if _, ok := p.cluster.Roster.Leader(); !ok {
				return errors.New("it knows no leader")
			}
			if p.metric("deucalion_island") != 0 {
				return errors.New("it is in island mode")
			}
			return p.commit(time.Second)
		})
		if err != nil {
			return fmt.Errorf("node %s: %w", m.id, err)
		}
	}
	return nil
}

// commit proposes an empty entry, and waits until the process has applied it.
func (p *process) commit(timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	result, err := p.cluster.Requests.Propose(ctx, entry.EncodeNoop())
	if err != nil {
		return err
	}
	return p.fsm.Wait(ctx, result.Index)
}
