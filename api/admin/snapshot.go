// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/prometheus/config"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/fsm/usersnapshot"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// snapshot creates a snapshot with the same name and samples on every node.
//
// skip_head is validated but has no effect, because each node decides for itself which samples are
// still in memory, and the snapshots must not differ. chunk_encoding=xor writes chunks for Thanos
// and for Prometheus versions that cannot read the current encoding.
func (a *API) snapshot(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	if s := r.FormValue("skip_head"); s != "" {
		if _, err := strconv.ParseBool(s); err != nil {
			return adminResult{}, httpapi.BadData(fmt.Errorf("invalid parameter %q: unable to parse boolean: %w", "skip_head", err))
		}
	}
	e := r.FormValue("chunk_encoding")
	if e != "" && e != config.FloatChunkEncodingXOR {
		return adminResult{}, httpapi.BadData(fmt.Errorf("invalid parameter %q: %q; use %q, or omit it to keep the stored encoding", "chunk_encoding", e, config.FloatChunkEncodingXOR))
	}
	return a.makeSnapshot(r.Context(), e != "")
}

type snapshotData struct {
	Name string `json:"name"`
}

// makeSnapshot creates a snapshot. It succeeds if this node has created its copy, because that is
// where a script for Prometheus looks for it. It warns about each other node that has not.
func (a *API) makeSnapshot(ctx context.Context, xorOnly bool) (adminResult, error) {
	s := entry.UserSnapshot{
		ID:     requestID(),
		Name:   time.Now().UTC().Format("20060102T150405Z0700") + "-" + requestID(),
		Common: xorOnly,
	}
	endCall := a.cfg.FSM.UserSnapshots().BeginCall(s.Name)
	defer endCall()
	var begin, confirm kv.Changes
	usersnapshot.Pending.Add(&begin, a.cfg.FSM, a.newSnapshotMark(), s.Name)
	usersnapshot.Pending.Delete(&confirm, s.Name)
	if err := a.putAndApply(ctx, begin); err != nil {
		return adminResult{}, err
	}
	res, err := a.createCopies(ctx, s)
	if err == nil {
		err = a.putAndApply(ctx, confirm)
	}
	if err != nil {
		// Whatever this misses is deleted later, because the snapshot is still pending.
		_, _ = a.deleteEverywhere(context.WithoutCancel(ctx), s.Name)
		return adminResult{index: res.index}, err
	}
	res.data = snapshotData{s.Name}
	return res, nil
}

// createCopies commits the entry of a snapshot, and waits for the nodes.
func (a *API) createCopies(ctx context.Context, s entry.UserSnapshot) (adminResult, error) {
	res, err := a.commit(ctx, entry.EncodeUserSnapshot(s), entry.Mode{})
	if err != nil {
		return res, err
	}
	ctx, cancel := progress.Watch(ctx, progress.StallTimeout)
	defer cancel()
	err = a.cfg.FSM.Wait(ctx, res.index)
	if err == nil {
		err = a.cfg.FSM.WaitTask(ctx, s.ID)
	}
	if err != nil {
		return res, awaitError(res.index, fmt.Errorf("node %s: %w", a.cfg.NodeID, err))
	}
	away, err := a.cfg.Cluster.Requests.AwaitAll(ctx, res.index, s.ID)
	for _, id := range away {
		res.warnings = append(res.warnings, fmt.Sprintf("node %s is down, full or catching up, and may never create this snapshot", id))
	}
	if err != nil {
		res.warnings = append(res.warnings, "not every node has a copy of this snapshot: "+strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	return res, nil
}

func (a *API) newSnapshotMark() usersnapshot.Mark {
	applied, _ := a.cfg.FSM.Applied()
	return usersnapshot.Mark{Node: a.cfg.NodeID, Index: applied}
}

// putAndApply commits changes to the key-value store, and waits until this node has applied them.
func (a *API) putAndApply(ctx context.Context, changes kv.Changes) error {
	data, err := fsm.EncodePut(kv.Unfenced, changes)
	if err != nil {
		return err
	}
	res, err := a.commit(ctx, data, entry.Mode{})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, deleteTimeout)
	defer cancel()
	return awaitError(res.index, a.cfg.FSM.Wait(ctx, res.index))
}
