// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package freeport finds ports for the servers of tests.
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

// Ports are TCP and UDP ports of 127.0.0.1 which this process may hand to servers until Release.
type Ports struct {
	locks []fileutil.Releaser
}

// Take gives one more port, free for TCP and for UDP. It lies below the kernel's range for outgoing
// connections, so that nobody is given it while its server is down between a kill and a restart, and a
// lock file keeps other test processes off it for the same reason.
func (p *Ports) Take() (int, error) {
	var err error
	for range 1000 {
		port := 12000 + rand.IntN(20000)
		var lock fileutil.Releaser
		if lock, _, err = fileutil.Flock(filepath.Join(os.TempDir(), "deucalion-ports", fmt.Sprint(port))); err != nil {
			continue
		}
		p.locks = append(p.locks, lock)
		if free(port) {
			return port, nil
		}
	}
	return 0, errors.Join(errors.New("no free port"), err)
}

// Release gives all ports back.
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
