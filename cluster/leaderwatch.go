// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

// This file lets a request to the leader end when another node takes over, because a
// frozen leader never responds.

import "sync"

// LeaderWatcher is the part of *Roster that reports the leader.
type LeaderWatcher interface {
	Leader() (id string, ok bool)
	MembersChanged() <-chan struct{}
}

// OnDeposed calls f once c no longer takes the given node for the leader. The caller must call stop,
// after which f is not called.
func OnDeposed(c LeaderWatcher, leader string, f func()) (stop func()) {
	stopped := make(chan struct{})
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for {
			changed := c.MembersChanged() // Before Leader, so that no change is missed.
			current, ok := c.Leader()
			if !ok || current != leader {
				f()
				return
			}
			select {
			case <-changed:
			case <-stopped:
				return
			}
		}
	})
	return func() {
		close(stopped)
		watcher.Wait()
	}
}
