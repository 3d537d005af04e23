// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/testkit/simdisk"
)

var errDown = errors.New("the machine is down")

// machine is a computer on which a node lives, dies, and lives again.
type machine struct {
	w      *world
	ip     string
	expect int

	id    string // of the node; another one when the machine was replaced
	dir   string // data of the present life, or of the next
	disk  *simdisk.Disk
	lives int
	odd   *storageFlags // replaces those of the world at the next start

	ahead atomic.Int64 // how many nanoseconds its clock is ahead
	lag   atomic.Int64 // how long a write to its log takes
	full  atomic.Bool  // its disk

	running atomic.Pointer[process] // nil: down
}

func (m *machine) address() string { return m.ip + ":9190" }

// use lets f use the running process, which does not close its state meanwhile.
func (m *machine) use(f func(p *process) error) error {
	p := m.running.Load()
	if p == nil || !p.enter() {
		return errDown
	}
	defer p.users.Done()
	return f(p)
}

// start begins a life on what is in m.dir.
func (m *machine) start() {
	m.w.Helper()
	m.lives++
	m.disk = simdisk.New()
	p := &process{m: m, dir: m.dir, life: m.lives, registry: prometheus.NewRegistry(), host: m.w.net.Host(m.id, m.ip)}
	p.storageFlags = *cmp.Or(m.odd, &m.w.storageFlags)
	if err := p.start(m.w.logger.With("node", m.id, "life", m.lives)); err != nil {
		m.w.Fatalf("life %d of %s does not begin: %v", m.lives, m.id, err)
	}
	m.running.Store(p)
}

// stop ends the process as a signal does.
func (m *machine) stop() {
	p := m.running.Swap(nil)
	if err := p.shutdown.Run(context.Background()); err != nil && p.fatal.Load() == nil {
		m.w.Errorf("stop of %s: %v", m.id, err)
	}
	p.host.Kill()
}

// kill ends the process between two of its steps. With power lost its log has only what was synced.
func (m *machine) kill(power bool) {
	p := m.running.Swap(nil)
	p.dead.Store(true)
	if power {
		m.disk.Fail()
	}
	synctest.Wait() // nobody is inside a system call
	next := filepath.Join(m.w.dir, fmt.Sprintf("%s-%d", m.id, m.lives+1))
	err := os.CopyFS(next, os.DirFS(p.dir))
	if power {
		_, lost := m.disk.Lose(p.dir, next)
		err = errors.Join(err, lost)
	}
	if err != nil {
		m.w.Fatalf("copy what %s leaves: %v", m.id, err)
	}
	m.dir = next
	p.host.Kill()
	// The dead process goes on without network, on files that nobody reads, until it has noticed.
	m.w.dead.Go(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		_ = p.shutdown.Run(ctx)
		if err := os.RemoveAll(p.dir); err != nil {
			m.w.Error(err)
		}
	})
}

// takeFatal returns why the process wants to be started anew, nil if it does not.
func (m *machine) takeFatal() error {
	if p := m.running.Load(); p != nil {
		if err := p.fatal.Load(); err != nil {
			return *err
		}
	}
	return nil
}

// fatalIsKnown: the watchdogs end a process in states that only a restart leaves.
func (w *world) fatalIsKnown(err error) bool {
	return strings.Contains(err.Error(), "raft#696") || w.back && errors.Is(err, fsm.ErrOtherLog)
}
