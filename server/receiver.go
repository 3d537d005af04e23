// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// receiverFile is an empty file that marks a data directory as having passed checkReceiver. It is
// outside raft/, because a recovery or a repair replaces that directory.
const receiverFile = "receiver-checked"

var errReceiverNotChosen = errors.New("clients have recently written samples to this cluster, but the remote-write receiver is no longer on by default, " +
	"and senders would drop their samples; start the node with --web.enable-remote-write-receiver, " +
	"or with --no-web.enable-remote-write-receiver if nothing needs it; the data is unchanged, so the previous version can also run again")

// checkReceiver keeps an upgrade from turning off a receiver that is in use. It was on by default up
// to 0.8.0, and senders do not retry after status 404. The check ends once the receiver is unused or the
// upgrade is confirmed. After that, a missing flag is the operator's choice, as in Prometheus.
func (s *Server) checkReceiver(state *fsm.FSM, log fsm.LogSearcher) error {
	path := filepath.Join(s.cfg.DataDir, receiverFile)
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	if state.Settings().MinVersion <= entry.LevelPreviousRelease {
		chosen := s.cfg.Web.ReceiverChosen || s.cfg.Web.API.Write.EnableRemoteWrite
		inUse, err := state.HasClientSamples(log)
		switch {
		case chosen && (inUse || err != nil):
			return nil // A downgrade can still bring back the old flags, so the next start checks again.
		case err != nil:
			return fmt.Errorf("check whether the remote-write receiver is in use: %w; "+
				"to skip the check, set --web.enable-remote-write-receiver or --no-web.enable-remote-write-receiver", err)
		case inUse:
			return errReceiverNotChosen
		}
	}
	// The node must be able to start on a full disk, so a failed write is only a warning.
	if err := durable.ReplaceFile(path, nil); err != nil {
		s.logger.Warn("Failed to record the check of the remote-write receiver; the next start repeats it", "err", err)
	}
	return nil
}
