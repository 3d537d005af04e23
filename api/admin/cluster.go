// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/blockfile"
)

// Cluster holds the components and methods of a cluster.Node that admin calls use. They are
// documented there.
type Cluster struct {
	Requests   Requests
	Membership Membership
	RPC        transport.PeerHTTP

	Ready              func() error
	Leader             func() (id string, ok bool)
	PollMembers        func(ctx context.Context) []peers.Status
	TransferLeadership func(ctx context.Context, id string) error
	ConfirmUpgrade     func(ctx context.Context) (protocol.UpgradeConfirmation, error)
}

// Requests is implemented by *replication.Path.
type Requests interface {
	ProposeWith(ctx context.Context, data []byte, mode entry.Mode) (fsm.Result, error)
	AwaitAll(ctx context.Context, index uint64, task string) (away []string, err error)
}

// Membership is implemented by *membership.Manager.
type Membership interface {
	RemovePeer(ctx context.Context, id string) (*protocol.Removal, error)
	ForceRemovePeer(ctx context.Context, id string) (*protocol.Removal, error)
}

// pollTimeout limits the poll of the members.
const pollTimeout = 5 * time.Second

// membershipTimeout limits a leadership transfer or membership change, including any elections that
// occur during it.
const membershipTimeout = 10 * time.Second

// transferLeader transfers leadership to the node in the id parameter, or to the best candidate if
// id is empty. It returns the new leader.
func (a *API) transferLeader(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	id := r.FormValue("id")
	a.cfg.Logger.Info("Received request to transfer leadership", "id", id, "client", r.RemoteAddr)
	ctx, cancel := context.WithTimeout(r.Context(), membershipTimeout)
	defer cancel()
	if err := a.cfg.Cluster.TransferLeadership(ctx, id); err != nil {
		return adminResult{}, membershipError(err)
	}
	leader, _ := a.cfg.Cluster.Leader()
	return adminResult{data: struct {
		Leader string `json:"leader"`
	}{leader}}, nil
}

// removePeer removes the node in the id parameter from the cluster and returns the outcome.
func (a *API) removePeer(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	id := r.FormValue("id")
	if id == "" {
		return adminResult{}, httpapi.BadData(errors.New("no id parameter provided"))
	}
	force, err := optionalBool(r, "force")
	if err != nil {
		return adminResult{}, err
	}
	ifUnreachable, err := optionalBool(r, "if_unreachable")
	if err != nil {
		return adminResult{}, err
	}
	if ifUnreachable && a.isRunning(r.Context(), id) {
		return adminResult{}, httpapi.Error{Err: fmt.Errorf("node %s is running, so it was not removed", id), Code: http.StatusConflict}
	}
	remove := a.cfg.Cluster.Membership.RemovePeer
	if force {
		remove = a.cfg.Cluster.Membership.ForceRemovePeer
	}
	a.cfg.Logger.Info("Received request to remove a node", "id", id, "force", force, "client", r.RemoteAddr)
	ctx, cancel := context.WithTimeout(r.Context(), membershipTimeout)
	defer cancel()
	removal, err := remove(ctx, id)
	if err != nil {
		return adminResult{}, membershipError(err)
	}
	return adminResult{index: removal.Index, data: removal}, nil
}

// isRunning reports whether a member answers a poll now, or is known to be alive.
func (a *API) isRunning(ctx context.Context, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	return slices.ContainsFunc(a.cfg.Cluster.PollMembers(ctx), func(m peers.Status) bool {
		return m.ID == id && (m.Role != peers.RoleUnreachable || m.Alive)
	})
}

func optionalBool(r *http.Request, name string) (bool, error) {
	value, err := strconv.ParseBool(cmp.Or(r.FormValue(name), "false"))
	if err != nil {
		return false, httpapi.BadData(fmt.Errorf("invalid parameter %q: %w", name, err))
	}
	return value, nil
}

func membershipError(err error) error {
	switch {
	case errors.Is(err, cluster.ErrUnknownNode):
		return httpapi.Error{Err: err, Code: http.StatusNotFound}
	case errors.Is(err, cluster.ErrRejected):
		return httpapi.Error{Err: err, Code: http.StatusConflict}
	}
	return err
}

// digestPartSamples is the size of a partial consistency check, which takes about ten minutes.
const digestPartSamples = 20e9

// ConsistencyChecker runs a consistency check across the nodes. *consistency.Comparer implements it.
type ConsistencyChecker interface {
	// Digest has all members hash their data at the same Raft index, and compares the hashes.
	Digest(ctx context.Context, ranges []entry.TimeRange) (*protocol.DigestReport, error)
}

// digest compares the data of all nodes at one Raft index and returns each node's result. The start
// and end parameters restrict the time range and may be repeated. A mismatch between nodes is
// reported in the result, not as an error. With partial=true, only the newest part of each range is
// compared, so that a client can work through a long history in steps.
func (a *API) digest(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	ranges, err := repeatedRangeParams(r)
	if err != nil {
		return adminResult{}, httpapi.BadData(err)
	}
	requested := slices.Clone(ranges)
	if r.FormValue("partial") == "true" {
		blocks := a.cfg.FSM.Storage().BlockMetas()
		for i, x := range ranges {
			ranges[i].Mint = blockfile.NewestPart(blocks, x.Mint, x.Maxt, digestPartSamples)
		}
	}
	report, err := a.cfg.Digests.Digest(r.Context(), ranges)
	if err != nil {
		return adminResult{}, err
	}
	partial := *report // The checker keeps the report.
	partial.Partial = !slices.Equal(ranges, requested)
	return adminResult{index: report.Index, data: &partial}, nil
}
