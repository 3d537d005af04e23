// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"net/http"

	"github.com/deucaliondb/deucalion/fsm"
)

// leaderlessRetryAfter is the longest backoff of Prometheus's senders, in seconds. Faster retries,
// each on a new connection, would take the CPU from the last node that alerts.
const leaderlessRetryAfter = "5"

// refuseWithoutLeader responds with 503 if the commit would fail anyway, and reports whether it has.
// That saves decoding the request.
func (h *Handler) refuseWithoutLeader(w http.ResponseWriter, respond responder) bool {
	err := h.cfg.Proposer.Leaderless()
	if err == nil {
		return false
	}
	h.metrics.unavailable.Inc()
	w.Header().Set("Retry-After", leaderlessRetryAfter)
	respond(w, http.StatusServiceUnavailable, err.Error(), fsm.Outcome{})
	return true
}
