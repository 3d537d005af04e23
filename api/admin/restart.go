// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/api/fanout"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// maxRefusalBytes limits the reason that a node gives for not restarting.
const maxRefusalBytes = 16 << 10

// restartNode asks the node in the id parameter to restart, if it is still in the given run. That
// node decides whether the restart is safe; see maintenance.RestartGate.
func (a *API) restartNode(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	id, run := r.FormValue("id"), r.FormValue("run")
	if id == "" || run == "" {
		return adminResult{}, httpapi.BadData(errors.New("the parameters id and run are required; /api/v1/cluster has them as id and restart.run"))
	}
	ctx, cancel := context.WithTimeout(r.Context(), membershipTimeout)
	defer cancel()
	if !slices.ContainsFunc(a.cfg.Cluster.PollMembers(ctx), func(s peers.Status) bool { return s.ID == id }) {
		return adminResult{}, httpapi.Error{Err: fmt.Errorf("%s is not a cluster member", id), Code: http.StatusNotFound}
	}
	resp, err := a.cfg.Cluster.RPC.AskPeer(ctx, id, http.MethodPost, protocol.RestartPath+"?run="+url.QueryEscape(run), nil, http.NoBody)
	if err != nil {
		return adminResult{}, httpapi.Error{Err: fanout.NodeError{ID: id, Cause: err}, Code: http.StatusServiceUnavailable}
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNoContent {
		return adminResult{}, nil
	}
	reason, _ := io.ReadAll(io.LimitReader(resp.Body, maxRefusalBytes)) // The status matters more than a read error.
	return adminResult{}, httpapi.Error{Err: errors.New(strings.TrimSpace(string(reason))), Code: resp.StatusCode}
}
