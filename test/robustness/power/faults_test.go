// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package power_test

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/local"
)

// fault is a failure of disks. Each one ends with a power cut, so that only durable data is checked.
type fault struct {
	name   string
	inject func(*rack, moment)
}

var (
	powerCut     = fault{"power cut", func(r *rack, m moment) { r.cutPower(m) }}
	allDisksFail = fault{"all disks fail", func(r *rack, m moment) { r.failDisks(m, r.disks) }}
	allDisksFull = fault{"all disks full", func(r *rack, m moment) { r.fillDisks(m, r.disks) }}
	syncsFail    = fault{"all syncs fail", (*rack).failSyncs}
	oneDiskFails = fault{"one disk fails", func(r *rack, m moment) { r.failDisks(m, r.diskOf(m.node)) }}
	oneDiskFull  = fault{"one disk full", func(r *rack, m moment) { r.fillDisks(m, r.diskOf(m.node)) }}
)

func (r *rack) diskOf(n *local.Server) []*disk { return []*disk{r.disks[slices.Index(r.Nodes, n)]} }

func (r *rack) shutDown(d *disk) { d.shutDown([]int{commitJournal, dropJournal}[r.rng.IntN(2)]) }

// cutPower kills all nodes, stops the load, and discards all unsynced data. failed lists the disks
// that are already shut down.
func (r *rack) cutPower(m moment, failed ...*disk) {
	// Signal all nodes before waiting for any, so that none can react to the loss of another.
	for _, n := range r.Nodes {
		if err := n.Process().Signal(syscall.SIGKILL); err != nil {
			require.ErrorIs(r.t, err, os.ErrProcessDone)
		}
	}
	for _, d := range r.disks {
		if !slices.Contains(failed, d) {
			r.shutDown(d)
		}
	}
	m.resume()
	for _, n := range r.Nodes {
		require.NoError(r.t, n.Kill())
	}
	r.load.stop()
	for _, d := range r.disks {
		d.remount()
	}
}

// failDisks lets the operation and the load continue on disks that return EIO.
func (r *rack) failDisks(m moment, disks []*disk) {
	for _, d := range disks {
		r.shutDown(d)
	}
	m.resume()
	r.awaitExits(m, len(disks))
	r.cutPower(m, disks...)
	// The kernel reports an I/O error on a memory-mapped file as SIGBUS. That is a valid way to exit
	// here, so keep harness.InspectLog from taking it for a bug.
	const busError = "fatal error: fault\n[signal SIGBUS"
	for i, n := range r.Nodes {
		if slices.Contains(disks, r.disks[i]) {
			log, err := os.ReadFile(n.Log)
			require.NoError(r.t, err)
			marked := strings.ReplaceAll(string(log), "\n"+busError, "\nexpected "+busError)
			require.NoError(r.t, os.WriteFile(n.Log, []byte(marked), 0o644))
		}
	}
}

// failSyncs makes syncs fail for a while. The nodes then restart without a reboot, so the page cache
// shows them data that has never reached the disk.
func (r *rack) failSyncs(m moment) {
	var restores []func()
	for _, d := range r.disks {
		restores = append(restores, d.exhaust())
	}
	m.resume()
	r.awaitExits(m, len(r.Nodes))
	for _, restore := range restores {
		restore()
	}
	r.awaitResumption()
	r.cutPower(m)
}

// awaitExits waits until the given number of nodes has exited, or a majority. Without a quorum, the
// remaining nodes may have nothing to write. A bootstrap needs every node, so there the first exit
// can have that effect.
func (r *rack) awaitExits(m moment, want int) {
	r.await("the nodes on failed disks to exit", func(ctx context.Context) error {
		exited, ready := 0, false
		for i, n := range r.Nodes {
			if !n.Running() {
				exited++
			} else if _, err := r.clients[i].Get(ctx, "/-/ready", nil); err == nil {
				ready = true
			}
		}
		bootstrapFailed := m.firstStart && exited > 0 && !ready
		if exited < min(want, len(r.Nodes)/2+1) && !bootstrapFailed {
			return errors.New("nodes keep running on failed disks")
		}
		return nil
	})
}

// fillDisks lets the operation and the load continue on full disks, until the nodes on them have
// exited or report the shortage. Once there is space again, the cluster must accept writes.
func (r *rack) fillDisks(m moment, disks []*disk) {
	var fillers []*os.File
	for _, d := range disks {
		fillers = append(fillers, d.fill())
	}
	m.resume()
	for i, n := range r.Nodes {
		if !slices.Contains(disks, r.disks[i]) {
			continue
		}
		r.await(n.Name+" to notice its full disk", func(ctx context.Context) error {
			metrics, err := r.clients[i].Metrics(ctx)
			if !n.Running() || metrics.Sum("deucalion_storage_disk_low") > 0 {
				return nil
			}
			return errors.Join(errors.New("no shortage is reported"), err)
		})
	}
	for _, f := range fillers {
		require.NoError(r.t, f.Close())
	}
	r.awaitResumption()
	r.cutPower(m)
}

// awaitResumption restarts nodes that exit, until all are ready and acknowledge writes.
func (r *rack) awaitResumption() {
	want := r.ledger.Acks() + 5
	r.await("all nodes to resume", func(ctx context.Context) error {
		r.launch() // A failed write to the Raft log is fatal.
		if err := r.ready(ctx); err != nil {
			return err
		}
		if r.ledger.Acks() < want {
			return errors.New("too few writes were acknowledged")
		}
		return nil
	})
}
