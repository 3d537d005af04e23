// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package quarantine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

const (
	// liftTimeout is how long Lift waits for the other nodes.
	liftTimeout = 5 * time.Second

	rejectedPrefix = "rejected the request: "
)

// Errors of Lift.
var (
	ErrNotQuarantined = errors.New("no quarantined work has this ID")
	ErrPartlyLifted   = errors.New("not every node has confirmed the lift")
)

func formatID(id uint64) string { return fmt.Sprintf("%016x", id) }

// List returns the work that is currently quarantined on any node, or nil if there is none.
func (q *Quarantine) List() []protocol.QuarantinedWork { return sortedWork(q.quarantined()) }

func sortedWork(byID map[uint64]protocol.QuarantinedWork) []protocol.QuarantinedWork {
	return slices.SortedFunc(maps.Values(byID), func(a, b protocol.QuarantinedWork) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
}

func (q *Quarantine) quarantined() map[uint64]protocol.QuarantinedWork {
	q.mu.Lock()
	crashes := q.crashesLocked()
	q.mu.Unlock()
	out, seen, now := map[uint64]protocol.QuarantinedWork{}, map[uint64]bool{}, time.Now()
	for _, e := range crashes {
		for _, w := range e.Doing {
			if seen[w.ID] || !Kind(w.Kind).isValid() {
				continue
			}
			seen[w.ID] = true
			v := judge(slices.Clone(crashes), w.ID)
			x := protocol.QuarantinedWork{ID: formatID(w.ID), Kind: w.Kind, Name: w.Name, Nodes: v.nodes, Until: v.until.UTC()}
			for _, node := range slices.Sorted(maps.Keys(v.localUntil)) {
				if until := v.localUntil[node]; !now.Before(v.until) && now.Before(until) {
					x.OnlyOn, x.Until = append(x.OnlyOn, node), later(x.Until, until.UTC())
				}
			}
			if now.Before(v.until) || len(x.OnlyOn) > 0 {
				out[w.ID] = x
			}
		}
	}
	return out
}

// Lift durably ends the quarantine of the work with the given ID on all nodes, or of all work if id
// is empty, and returns that work. The crashes so far no longer count against it. If the error is
// ErrPartlyLifted, the other nodes lift it as soon as they reach one that has.
func (q *Quarantine) Lift(ctx context.Context, id string) ([]protocol.QuarantinedWork, error) {
	lifted := q.quarantined()
	maps.DeleteFunc(lifted, func(_ uint64, w protocol.QuarantinedWork) bool { return id != "" && w.ID != id })
	switch {
	case len(lifted) == 0 && id != "":
		return nil, fmt.Errorf("%w: %q", ErrNotQuarantined, id)
	case len(lifted) == 0:
		return nil, nil
	}
	request := protocol.LiftRequest{IDs: slices.Collect(maps.Keys(lifted))}
	localErr := q.applyLift(request)
	q.mu.Lock()
	request.Crashes = q.recordsLocked()
	q.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, liftTimeout)
	defer cancel()
	nodes := slices.Sorted(slices.Values(q.opts.Roster.Servers()))
	failures := make([]string, len(nodes))
	var all sync.WaitGroup
	for i, node := range nodes {
		all.Go(func() {
			err := localErr
			if node != q.id {
				err = q.sendLift(ctx, node, request)
			}
			if err != nil {
				failures[i] = fmt.Sprintf("node %s %v", node, err)
			}
		})
	}
	all.Wait()
	if failures = slices.DeleteFunc(failures, func(s string) bool { return s == "" }); len(failures) > 0 {
		return sortedWork(lifted), fmt.Errorf("%w: %s. The quarantine is lifted on the other nodes, and an unreachable node follows when it reconnects",
			ErrPartlyLifted, strings.Join(failures, "; "))
	}
	return sortedWork(lifted), nil
}

// applyLift lifts the quarantine on this node. The error completes a sentence about the node.
func (q *Quarantine) applyLift(r protocol.LiftRequest) error {
	q.mu.Lock()
	for _, e := range r.Crashes {
		q.addLocked(Crash{CrashRecord: e})
	}
	// All crashes are cleared, because an inferred one may turn out to include the work.
	for run, e := range q.crashes {
		e.clear(r.IDs...)
		q.crashes[run] = e
	}
	q.changedLocked()
	q.mu.Unlock()
	for _, id := range r.IDs {
		q.opts.Logger.Info("Lifted a quarantine", "id", formatID(id))
	}
	if err := q.saveCrashes(); err != nil {
		return fmt.Errorf("could not persist the lift: %w", err)
	}
	return nil
}

// sendLift lifts the quarantine on a peer. The error completes a sentence about the peer.
func (q *Quarantine) sendLift(ctx context.Context, node string, r protocol.LiftRequest) error {
	_, err := protocol.LiftCall.Do(ctx, q.opts.RPC, node, r)
	status, hasResponded := errors.AsType[*transport.StatusError](err)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, transport.ErrUnknownPath):
		return errors.New("is starting, or runs a version that cannot lift a quarantine")
	case hasResponded && status.Status == "400 Bad Request":
		return errors.New(rejectedPrefix + strings.TrimPrefix(status.Text, rejectedPrefix)) // 0.9.0 sends the prefix.
	case hasResponded:
		return errors.New(cmp.Or(status.Text, status.Status))
	}
	return fmt.Errorf("is unreachable: %w", err)
}

func (q *Quarantine) handleLift(_ context.Context, r protocol.LiftRequest) (struct{}, error) {
	return struct{}{}, q.applyLift(r)
}
