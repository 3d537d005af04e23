// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/health"
)

// staleAddressTime is how long after a restart gossip and DNS caches may still have a node's previous
// address. Both usually keep it for 30 seconds.
const staleAddressTime = 45 * time.Second

// restartSymptoms are the beginnings of the warnings that a graceful restart causes. Lowering them
// hides no other fault, because package failover warns about each member that fails unannounced.
// They are matched by text, because Raft and memberlist only log these events.
var restartSymptoms = []string{
	// Raft.
	"appendEntries rejected, sending older logs",
	"failed to appendEntries to",
	"failed to contact",
	"failed to decode incoming command",
	"failed to flush response",
	"failed to get previous log",
	"failed to heartbeat to",
	"failed to make requestVote RPC",
	"new leader elected, stepping down",
	"peer has newer term",
	"rejecting vote request since our last", // The winner's first entry can overtake its vote request.
	// Gossip.
	health.PeerUnreachableMessage,
	"Conflicting address for", // Package gossip logs an error if both addresses are alive.
	"Failed to push local state",
	"Failed to send",
	"Got ping for unexpected node",
	"Push/Pull with",
	"Refuting a",
	"failed to receive and remove the stream label header",
	"failed to receive:",
}

// peerLogger returns the logger for Raft and gossip, which know neither that a node is restarting
// nor, in the case of Raft, where it is now.
func (nw *Network) peerLogger() *slog.Logger {
	return slog.New(peerLogHandler{nw.logger.Handler(), nw})
}

// restartInProgress reports whether any member, including this node, is restarting gracefully.
func (nw *Network) restartInProgress() bool {
	restarting := func(id string) bool { return nw.peers.Restarting(id, staleAddressTime) }
	return slices.ContainsFunc(nw.raft.MemberIDs(), restarting)
}

// isAborted reports whether a handshake failed because either end went away.
func isAborted(err error) bool {
	causes := []error{io.EOF, io.ErrUnexpectedEOF, net.ErrClosed, os.ErrDeadlineExceeded, syscall.ECONNRESET, syscall.EPIPE}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

// peerLogHandler logs restartSymptoms at info level during a restart, and names peers by their IDs.
type peerLogHandler struct {
	slog.Handler
	network *Network
}

func (h peerLogHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return peerLogHandler{h.Handler.WithAttrs(attrs), h.network}
}

func (h peerLogHandler) Handle(ctx context.Context, r slog.Record) error {
	isSymptom := slices.ContainsFunc(restartSymptoms, func(s string) bool { return strings.HasPrefix(r.Message, s) })
	if isSymptom && !strings.Contains(r.Message, "quorum") && h.network.restartInProgress() {
		r.Level = min(r.Level, slog.LevelInfo)
	}
	if !h.Enabled(ctx, r.Level) {
		return nil
	}
	out := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	for a := range r.Attrs {
		out.AddAttrs(h.withPeerID(a))
	}
	return h.Handler.Handle(ctx, out)
}

// withPeerID replaces an address from the Raft configuration, which is never updated.
func (h peerLogHandler) withPeerID(a slog.Attr) slog.Attr {
	switch v := a.Value.Any().(type) {
	case raft.Server:
		return slog.String(a.Key, string(v.ID))
	case raft.ServerAddress:
		for _, s := range h.network.raft.Servers() {
			if s.Address == v && a.Key == "peer" {
				return slog.String(a.Key, string(s.ID))
			}
		}
	}
	return a
}
