// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/storage/expiry"
	"github.com/deucaliondb/deucalion/test/testkit/simdisk"
)

var errDown = errors.New("the machine is down")

// machine is a simulated host. Its node can be stopped, killed and restarted.
type machine struct {
	w               *world
	ip              string
	bootstrapExpect int

	id           string // node ID; changes when the machine is replaced
	dir          string // data directory of the current process, or of the next one
	disk         *simdisk.Disk
	starts       int
	flagOverride *storageFlags // if not nil, replaces the flags of the world at the next start
	formatLevel  uint32        // if not 0, the node behaves like a release with this level

	clockSkew    atomic.Int64 // clock skew, in nanoseconds
	writeLatency atomic.Int64 // extra latency of a write to the Raft log, in nanoseconds
	diskResumes  atomic.Int64 // until when writes to the Raft log hang, in Unix nanoseconds

	freeBytes atomic.Pointer[int64] // free disk space; nil if there is plenty

	policy atomic.Pointer[expiry.Policy] // rules of the retention policy file; nil if the node has none

	// starting is held during a start, so that the node misses no change of its policy.
	starting sync.Mutex
	running  atomic.Pointer[process] // nil while the node is down
}

func (m *machine) address() string { return m.ip + ":9190" }

func (m *machine) httpAddress() string { return m.ip + ":9090" }

func (m *machine) fillDisk() { m.freeBytes.Store(new(int64(1000))) }

// use calls f with the running process, whose state stays open until f returns. It returns errDown
// if the node is down.
func (m *machine) use(f func(p *process) error) error {
	p := m.running.Load()
	if p == nil || !p.enter() {
		return errDown
	}
	defer p.users.Done()
	return f(p)
}

// start starts a new process on the data in m.dir.
func (m *machine) start() {
	m.w.Helper()
	m.starting.Lock()
	defer m.starting.Unlock()
	m.starts++
	m.disk = simdisk.New()
	p := &process{m: m, dir: m.dir, incarnation: m.starts, registry: prometheus.NewRegistry(), host: m.w.net.Host(m.id, m.ip)}
	p.storageFlags = *cmp.Or(m.flagOverride, &m.w.storageFlags)
	p.hasPolicyFile = m.policy.Load() != nil
	if err := p.start(m.w.logger.With("node", m.id, "life", m.starts)); err != nil {
		m.w.Fatalf("start %d of node %s failed: %v", m.starts, m.id, err)
	}
	m.running.Store(p)
}

// announceExit calls world.beforeExit.
func (m *machine) announceExit(p *process) {
	if m.w.beforeExit != nil {
		m.w.beforeExit(p)
	}
}

// stop shuts the process down gracefully, as SIGTERM does.
func (m *machine) stop() {
	p := m.running.Swap(nil)
	defer m.announceExit(p) // The shutdown still sends samples.
	p.stopWaiting()
	err := p.server.Stop()
	isFatal := err != nil && strings.HasPrefix(err.Error(), "while stopping")
	if err != nil && !isFatal {
		m.w.Errorf("shutdown of %s: %v", m.id, err)
	}
	p.host.Kill()
	p.server.Abort() // After a fatal error, Stop leaves the rest to the exit of the process.
}

// kill simulates a crash of the process. With powerLoss, the Raft log also loses all writes that
// were not synced.
func (m *machine) kill(powerLoss bool) {
	p := m.running.Swap(nil)
	m.announceExit(p)
	p.bucketDenied.Store(true)
	if powerLoss {
		m.disk.CutPower()
	}
	synctest.Wait() // Make sure that no goroutine is in a system call.
	next := filepath.Join(m.w.dir, fmt.Sprintf("%s-%d", m.id, m.starts+1))
	err := copyWithLinks(p.dir, next)
	if powerLoss {
		_, lost := m.disk.DropUnsynced(p.dir, next)
		err = errors.Join(err, lost)
	}
	if err != nil {
		m.w.Fatalf("copy the data directory of %s: %v", m.id, err)
	}
	m.dir = next
	p.host.Kill()
	// Goroutines cannot be killed, so the old process keeps running until it has shut down. It has
	// no network, and the next process uses a copy of its files.
	m.w.killed.Go(func() {
		p.stopWaiting()
		p.server.Abort()
		if err := os.RemoveAll(p.dir); err != nil {
			m.w.Error(err)
		}
	})
}

// copyWithLinks copies a directory. Files that are hard links to each other stay so, because they
// share their disk space and their corruption.
func copyWithLinks(from, to string) error {
	copies := map[uint64]string{} // By the inode of the original.
	return filepath.Walk(from, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		target := to + strings.TrimPrefix(path, from)
		if info.IsDir() {
			return os.MkdirAll(target, 0o777)
		}
		inode := info.Sys().(*syscall.Stat_t).Ino
		if first, ok := copies[inode]; ok {
			return os.Link(first, target)
		}
		copies[inode] = target
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(target, data, 0o666)
	})
}

// fatalError returns the error that the running process has reported as fatal, or nil.
func (m *machine) fatalError() error {
	if p := m.running.Load(); p != nil {
		if err := p.fatal.Load(); err != nil {
			return *err
		}
	}
	return nil
}

// isExpectedFatal reports whether err comes from a watchdog that detects a known state which only a
// restart can fix.
func (w *world) isExpectedFatal(err error) bool {
	return strings.Contains(err.Error(), "raft#696") || w.rollbacks && errors.Is(err, fsm.ErrDiverged)
}
