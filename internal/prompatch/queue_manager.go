// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"github.com/prometheus/prometheus/storage/remote"
)

// QueueManager returns the queue manager of s, which must be configured with at most one
// remote-write endpoint. It returns nil if s has none. It must not be called concurrently with
// s.ApplyConfig, because it bypasses the mutex of s.
//
// Why: remote write is fed from the Raft log, as there is no TSDB write-ahead log (WAL). Prometheus
// hands its queue managers only to its own WAL watcher, and other packages cannot call
// remote.NewQueueManager because some of its parameters have unexported types.
//
// Relies on: the field WriteStorage.queues and its type.
//
// If that changes: QueueManager returns an error, and the server fails to start.
//
// Tests: TestQueueManager, and TestQueueManagerIsReachable in monitor/remote.
//
// Upstream fix: an accessor for the queues of a WriteStorage, or a constructor of QueueManager
// that other packages can call.
func QueueManager(s *remote.WriteStorage) (*remote.QueueManager, error) {
	queues, err := privateField[map[string]*remote.QueueManager](s, "queues")
	if err != nil {
		return nil, err
	}
	for _, m := range *queues {
		return m, nil
	}
	return nil, nil
}
