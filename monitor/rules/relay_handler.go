// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/internal/redact"
)

// The protocol of the relay. The request body is that of a request to an Alertmanager. The response
// has the Alertmanager's status code, or statusRelayFailed and an error message.
const (
	relayParamTerm    = "term"    // The Raft term of the leader.
	relayParamURL     = "url"     // The Alertmanager, which the receiving node must have discovered.
	relayParamRelabel = "relabel" // "true" if alert_relabel_configs have not been applied yet.

	statusRelayFailed = http.StatusBadGateway
	maxRelayBytes     = 64 << 20
)

// relayHandler sends the leader's alerts with this node's configuration and credentials.
type relayHandler struct {
	term      func() uint64
	endpoints func(url string) []*endpoint
}

func (h *relayHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	status, err := h.relay(w, r)
	if err != nil {
		http.Error(w, redact.Error(err).Error(), statusRelayFailed)
		return
	}
	w.WriteHeader(status)
}

func (h *relayHandler) relay(w http.ResponseWriter, r *http.Request) (status int, err error) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRelayBytes))
	if err != nil {
		return 0, err
	}
	q := r.URL.Query()
	term, err := strconv.ParseUint(q.Get(relayParamTerm), 10, 64)
	if err != nil {
		return 0, err
	}
	if current := h.term(); term < current {
		return 0, fmt.Errorf("the sender was the leader of term %d, but the current term is %d", term, current)
	}
	target, needsRelabeling := q.Get(relayParamURL), q.Get(relayParamRelabel) == "true"
	endpoints := h.endpoints(target)
	switch {
	case len(endpoints) == 0:
		return 0, errors.New("this node has not discovered the Alertmanager")
	case len(endpoints) > 1 && !needsRelabeling:
		return 0, errAmbiguous
	}
	statuses, errs := peers.AskAll(endpoints, func(e *endpoint) (int, error) { return e.send(r.Context(), target, body, needsRelabeling) })
	for i, status := range statuses {
		result := attempt{status: status, err: errs[i]}
		if !result.delivered() {
			return result.status, result.err
		}
	}
	return statuses[0], nil
}

// errAmbiguous is returned for relabeled alerts if several entries of the configuration have the
// same URL. The entries may stand for different tenants, which must not get each other's alerts.
var errAmbiguous = errors.New("several entries in alerting.alertmanagers have this URL")
