// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/api/fanout"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/fsm/usersnapshot"
)

const (
	snapshotsPath      = "/admin/tsdb/snapshots"
	deleteSnapshotPath = "/admin/tsdb/snapshots/delete"

	// removeCopyTimeout limits the wait for a node that removes its copy of a snapshot.
	removeCopyTimeout = 30 * time.Second
)

// PeerRoutes registers the handlers for this node's copies of the user snapshots.
func (a *API) PeerRoutes(mux *http.ServeMux) {
	mux.HandleFunc("GET /api/v1"+protocol.SnapshotCopiesRoute, func(w http.ResponseWriter, _ *http.Request) {
		copies, err := a.cfg.FSM.UserSnapshots().Copies()
		if err != nil {
			httpapi.RespondError(w, httpapi.Error{Err: err, Code: http.StatusInternalServerError})
			return
		}
		httpapi.Respond(w, copies)
	})
	mux.HandleFunc("POST /api/v1"+protocol.DeleteSnapshotRoute, func(w http.ResponseWriter, r *http.Request) {
		existed, err := a.cfg.FSM.UserSnapshots().Remove(r.FormValue("name"))
		if err != nil {
			httpapi.RespondError(w, httpapi.Error{Err: err, Code: http.StatusInternalServerError})
			return
		}
		httpapi.Respond(w, existed)
	})
}

// listSnapshots returns the user snapshots of all nodes. It needs no quorum.
func (a *API) listSnapshots(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	list, failures, err := a.allSnapshots(r.Context())
	res := adminResult{data: list}
	for _, failure := range failures {
		res.warnings = append(res.warnings, "missing the snapshots of "+failure.Error())
	}
	return res, err
}

// allSnapshots merges the lists of the nodes that respond. See fanout.AskAll for the other results.
func (a *API) allSnapshots(ctx context.Context) ([]usersnapshot.Info, []fanout.NodeError, error) {
	ctx, cancel := context.WithTimeout(ctx, fanout.Timeout)
	defer cancel()
	copies, failures, err := askAboutSnapshots[[]usersnapshot.Copy](ctx, a, http.MethodGet, protocol.SnapshotCopiesRoute)
	return usersnapshot.Merge(a.cfg.FSM, copies), failures, err
}

// deleteSnapshot deletes the user snapshot in the name parameter on all nodes.
func (a *API) deleteSnapshot(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	name := r.FormValue("name")
	if !usersnapshot.ValidName(name) || len(r.Form["name"]) != 1 {
		return adminResult{}, httpapi.BadData(errors.New(`invalid parameter "name": provide the name of one snapshot, such as 20270101T033007Z-dc698217e8885376`))
	}
	a.cfg.Logger.Info("Received request to delete a user snapshot", "snapshot", name, "client", r.RemoteAddr)
	return a.deleteEverywhere(r.Context(), name)
}

// deleteEverywhere removes the copies on the nodes that respond, and then marks the snapshot for the
// others. In this order, it frees space even while full disks keep the cluster from committing.
func (a *API) deleteEverywhere(ctx context.Context, name string) (adminResult, error) {
	removeCtx, cancel := context.WithTimeout(ctx, removeCopyTimeout)
	defer cancel()
	existed, failures, err := askAboutSnapshots[bool](removeCtx, a, http.MethodPost, protocol.DeleteSnapshotRoute+"?name="+url.QueryEscape(name))
	if err != nil {
		return adminResult{}, err
	}
	deletion := usersnapshot.Deletion{Name: name, Nodes: []string{}}
	for id, had := range existed {
		if had {
			deletion.Nodes = append(deletion.Nodes, id)
		}
	}
	slices.Sort(deletion.Nodes)
	if len(deletion.Nodes) == 0 && len(failures) == 0 {
		err := fmt.Errorf(`no node has the snapshot %s; "deucalion snapshot list" shows the names`, name)
		return adminResult{}, httpapi.Error{Err: err, Code: http.StatusNotFound}
	}

	var changes kv.Changes
	usersnapshot.Deleted.Add(&changes, a.cfg.FSM, a.newSnapshotMark(), name)
	markErr := a.putAndApply(ctx, changes)
	res := adminResult{data: deletion}
	for _, failure := range failures {
		if markErr != nil {
			err := fmt.Errorf("deleted %d copies of snapshot %s, but %w; repeat the call later, because the cluster has not recorded it: %w",
				len(deletion.Nodes), name, failure, markErr)
			return adminResult{}, httpapi.Error{Err: err, Code: http.StatusServiceUnavailable}
		}
		res.warnings = append(res.warnings, fmt.Sprintf("%v; it deletes its copy as soon as it can", failure))
	}
	return res, nil
}

// askAboutSnapshots sends a request to all members, and returns their responses by node ID. See
// fanout.AskAll for the other results.
func askAboutSnapshots[T any](ctx context.Context, a *API, method, uri string) (map[string]T, []fanout.NodeError, error) {
	type answer struct {
		node string
		data T
	}
	answers, failures, err := fanout.AskAll(a.cfg.Nodes.All(), func(id string) (answer, error) {
		resp, err := a.cfg.Cluster.RPC.AskPeer(ctx, id, method, "/api/v1"+uri, nil, nil)
		if err != nil {
			return answer{}, err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(io.LimitReader(resp.Body, fanout.MaxResponseBytes))
		switch {
		case err != nil:
			return answer{}, err
		case resp.StatusCode != http.StatusOK:
			return answer{}, fanout.ResponseError(resp.StatusCode, body)
		}
		var response struct{ Data T }
		err = json.Unmarshal(body, &response)
		return answer{id, response.Data}, err
	})
	byNode := map[string]T{}
	for _, x := range answers {
		byNode[x.node] = x.data
	}
	return byNode, failures, err
}
