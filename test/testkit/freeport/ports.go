// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package freeport allocates ports for servers started by tests.
package freeport

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"

	"github.com/prometheus/prometheus/tsdb/fileutil"
)

// Ports is a set of TCP and UDP ports on 127.0.0.1 that are reserved until Release is called.
type Ports struct {
	locks []fileutil.Releaser
}

// lockDir ignores TMPDIR, which differs between tests that run at the same time. Each user has one,
// because nobody else could write to a directory that root has created.
var lockDir = fmt.Sprint("/tmp/deucalion-ports-", os.Getuid())

// Take reserves a port that is free for both TCP and UDP. The port must stay free while its server
// is down between a kill and a restart. It is therefore below the kernel's ephemeral port range,
// and a lock file keeps other test processes from taking it.
func (p *Ports) Take() (int, error) {
	var err error
	for range 1000 {
		port := 12000 + rand.IntN(20000)
		var lock fileutil.Releaser
		if lock, _, err = fileutil.Flock(filepath.Join(lockDir, fmt.Sprint(port))); err != nil {
			continue
		}
		p.locks = append(p.locks, lock)
		if free(port) {
			return port, nil
		}
	}
	return 0, errors.Join(errors.New("no free port"), err)
}

// Release releases all reserved ports.
func (p *Ports) Release() {
	for _, lock := range p.locks {
		_ = lock.Release()
	}
	p.locks = nil
}

func free(port int) bool {
	addr := fmt.Sprintf("127.0.0.1:%d", port)
	tcp, err := net.Listen("tcp", addr)
	if err != nil {
		return false
	}
	defer tcp.Close()
	udp, err := net.ListenPacket("udp", addr)
	if err != nil {
		return false
	}
	defer udp.Close()
	return true
}
