// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package logging

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

var errFetching = errors.New("the snapshot is being fetched")

// Raft's errors about a snapshot that is still being fetched are not warnings, on either the leader
// or the follower. All other failures are.
func TestExpectedErrorsAreNotWarnings(t *testing.T) {
	var out bytes.Buffer
	logger := slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelInfo}))
	l := New(logger, "raft", errFetching)
	fetching := fmt.Errorf("%w: 2-7-100 of node a", errFetching)
	l.Info("opening snapshot", "id", "2-7-100")
	l.Warn("skipping application of old log", "index", 100)
	l.Error("failed to get log", "index", 5, "error", raft.ErrLogNotFound)
	l.Error("failed to finalize snapshot", "error", fetching)
	l.Error("failed to install snapshot", "peer", "b", "id", "2-7-100", "error", errors.New(fetching.Error()))
	l.Error("failed to send snapshot to", "peer", raft.Server{ID: "b"}, "error", errors.New(fetching.Error()))
	require.Empty(t, out.String())

	l.Error("failed to install snapshot", "peer", "b", "id", "2-7-100", "error", errors.New("connection refused"))
	l.Error("failed to finalize snapshot", "error", errors.New("bad offer"))
	l.Error("failed to get log", "index", 5, "error", errors.New("disk"))
	require.Equal(t, 3, bytes.Count(out.Bytes(), []byte("level=WARN")), out.String())
}

// Memberlist's lines keep their levels, and repeated warnings are rate-limited.
func TestMemberlist(t *testing.T) {
	var out bytes.Buffer
	l := Memberlist(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelInfo})))
	l.Printf("[DEBUG] memberlist: Stream connection from=%s", "b")
	l.Printf("Err: Could not set the deadline: %s", errors.New("closed"))
	require.Empty(t, out.String())
	l.Printf("[INFO] memberlist: Suspect %s has failed, no acks received", "b")
	require.Contains(t, out.String(), `level=INFO msg="Suspect b has failed, no acks received" lib=memberlist`)
	for range 2 {
		l.Printf("[ERR] memberlist: Failed to send gossip to %s", "b")
	}
	require.Equal(t, 1, bytes.Count(out.Bytes(), []byte(`level=WARN msg="Failed to send gossip to b"`)), out.String())
}
