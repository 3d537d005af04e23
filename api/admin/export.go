// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/readgate"
	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
	"github.com/deucaliondb/deucalion/storage/compaction"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
	"github.com/deucaliondb/deucalion/storage/expiry"
	"github.com/deucaliondb/deucalion/storage/gaps"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// maxConcurrentExports limits how many blocks are written for backups at once. Exported blocks are
// rebuilt from the samples, so that every node exports the same block. Like a flush, an export
// streams the series and reserves no memory, because a node at its series limit has none to give.
const maxConcurrentExports = 1

// partitions lists, for a backup, the time ranges that contain samples and whether each may have
// changed since the Raft index in the since parameter. The list is linearizable: it covers every
// write acknowledged before the request.
//
// Backups and restores also poll it for the retention after each block. They omit the list with
// partitions=false, and limit the description of long-term storage with start and end.
func (a *API) partitions(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	since := uint64(0)
	s := r.FormValue("since")
	if s != "" {
		var err error
		if since, err = strconv.ParseUint(s, 10, 64); err != nil {
			return adminResult{}, httpapi.BadData(fmt.Errorf("invalid parameter %q: %w", "since", err))
		}
	}
	mint, maxt, err := httpapi.RangeParams(r)
	if err != nil {
		return adminResult{}, httpapi.BadData(err)
	}
	if err := a.cfg.Gate.AwaitLatest(r.Context()); err != nil {
		return adminResult{}, err
	}
	h := client.History{ClusterID: a.cfg.FSM.Settings().ClusterID, Labels: a.cfg.ExternalLabels().Map(), Partitions: []client.Partition{}}
	// Before the index, because a gap ends only after its samples have been applied.
	h.Gaps = gaps.Texts(a.cfg.Gaps.In(gaps.ForBackups, math.MinInt64, math.MaxInt64))
	h.Index, _ = a.cfg.FSM.Applied()
	h.Terms, h.LastDelete = a.cfg.FSM.Terms(), new(a.cfg.FSM.LastDelete())
	h.ReplicaLabels = a.cfg.FSM.Settings().ReplicaLabelNames()
	state := a.cfg.FSM.RetentionState()
	h.RetentionPolicy, h.Retention = state.Hiding(), a.describeRetention(state)
	choice := a.cfg.Retention.Choice()
	h.RetentionChosen, h.RetentionPending = choice.Chosen, choice.Pending && !state.Times.Known()
	if h.LongTerm, err = shipper.DescribeRange(a.catalog, mint, maxt); err != nil {
		return adminResult{}, err
	}
	h.Excluded, h.Unlisted, err = shipper.DescribeGaps(a.catalog)
	if err != nil {
		return adminResult{}, err
	}
	file := a.cfg.BucketConfigFile
	if file != "" && h.LongTerm != nil {
		h.LongTerm.ConfigFile, _ = filepath.Abs(file) // Without the path, a restore asks for the file.
	}
	if r.FormValue("rule_groups") == "true" {
		if h.RuleGroups, err = rulestore.List(a.cfg.FSM, ""); err != nil {
			return adminResult{}, err
		}
	}
	if r.FormValue("config") == "true" {
		h.Config, err = a.configWithoutSecrets()
		if err != nil {
			return adminResult{}, err
		}
	}
	if r.FormValue("deletes") == "true" {
		if err := a.describeDeletes(&h, since); err != nil {
			return adminResult{}, err
		}
	}
	if r.FormValue("partitions") == "false" {
		return adminResult{index: h.Index, data: h}, nil
	}
	all := a.cfg.FSM.Partitions(since)
	for _, w := range slices.Sorted(maps.Keys(all)) {
		h.Partitions = append(h.Partitions, client.Partition{Start: w * compaction.Partition, End: (w + 1) * compaction.Partition, Changed: all[w]})
	}
	return adminResult{index: h.Index, data: h}, nil
}

// describeDeletes adds the deletes after a log index to h, so that a restore does not undo them.
func (a *API) describeDeletes(h *client.History, since uint64) error {
	deletes, complete, err := imports.UserDeletes(a.cfg.FSM, since)
	h.AllDeletesKnown = complete
	for _, x := range deletes {
		h.Deletes = append(h.Deletes, bucket.Mask{Change: x})
	}
	return err
}

// configWithoutSecrets returns the pushed configuration for a backup, or nil if there is none.
func (a *API) configWithoutSecrets() (*config.Stored, error) {
	versions, err := config.ReadHistory(a.cfg.FSM)
	if err != nil || len(versions) == 0 {
		return nil, err
	}
	public, err := versions.Current().WithoutSecrets()
	return &public, err
}

func (a *API) describeRetention(state expiry.State) *client.Retention {
	r := &client.Retention{
		Cutoff: a.cfg.FSM.Cutoff(), Bucket: a.cfg.FSM.Settings().Bucket,
		BucketRetention: state.Hiding().Extend(a.cfg.FSM.Settings().BucketRetention),
		Longest:         state.Times.Longest(), UndoWindow: new(state.UndoWindow()),
		SizeBytes: a.cfg.Retention.Limits().SizeBytes,
	}
	if !a.hidesSamples() {
		return r
	}
	for _, replaced := range state.Previous() {
		// A shorter local retention hides nothing while the bucket serves the samples.
		if replaced.Times.Longest() > r.Longest || replaced.Policy.Hash() != state.Policy.Hash() {
			r.UndoUntil = max(r.UndoUntil, replaced.Until)
		}
	}
	return r
}

// hidesSamples reports whether a recent change of the retention may hide samples.
func (a *API) hidesSamples() bool {
	return a.cfg.Retention.Hidden().Warning() != ""
}

// export sends the samples in [start, end) as a tar archive of one block, or 204 if there are none.
// With long_term=true, it includes the samples in long-term storage.
func (a *API) export(w http.ResponseWriter, r *http.Request) {
	mint, maxt, err := httpapi.RangeParams(r)
	if err == nil && mint >= maxt {
		err = errors.New("end timestamp must be after start time")
	}
	if err != nil {
		httpapi.RespondError(w, httpapi.BadData(err))
		return
	}
	if err := a.sendBlock(w, r, tsdb.BlockMeta{MinTime: mint, MaxTime: maxt}); err != nil {
		httpapi.RespondError(w, err)
	}
}

func (a *API) sendBlock(w http.ResponseWriter, r *http.Request, m tsdb.BlockMeta) error {
	_, index, err := a.cfg.Gate.ParseConsistency(r)
	if err == nil {
		err = a.cfg.Gate.AwaitConsistency(r.Context(), readgate.Local, index)
	}
	if err != nil {
		return err
	}
	if err := a.exports.Start(r.Context()); err != nil {
		return err
	}
	defer a.exports.Done()
	// As a read, the export is aborted before the node runs out of memory, and is quarantined if it
	// crashes nodes.
	ctx, read := a.cfg.Budget.Begin(r.Context(), "/api/v1/admin/tsdb/export", fmt.Sprintf("start=%d end=%d", m.MinTime, m.MaxTime))
	defer read.End()
	rejection := read.Refusal()
	if rejection != nil {
		return rejection
	}
	dir, m, err := a.writeBlock(readbudget.Unmetered(ctx), m, r.FormValue("long_term") == "true")
	defer os.RemoveAll(dir) // If this fails, the next restart removes the directory.
	switch {
	case err != nil:
		return cmp.Or(read.Err(), err)
	case m.Stats.NumSamples == 0:
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
	w.Header().Set("Content-Type", "application/x-tar")
	guard := httpapi.NewStallGuard(r.Context(), w) // A stalled client would block all other exports.
	defer guard.Close()
	if err := client.Pack(guard, dir); err != nil {
		// Abort, so that the client cannot mistake a partial archive for a complete one.
		panic(http.ErrAbortHandler)
	}
	return nil
}

// writeBlock writes a block for an export, within the disk budget.
func (a *API) writeBlock(ctx context.Context, m tsdb.BlockMeta, longTerm bool) (dir string, _ tsdb.BlockMeta, err error) {
	ctx, cancel := progress.Watch(ctx, progress.StallTimeout)
	defer cancel()
	err = a.cfg.FSM.Storage().DiskBudget().ReserveWhile(ctx, diskbudget.Snapshot, func(ctx context.Context) (err error) {
		dir, m, err = a.writeSamples(ctx, m, longTerm)
		return err
	})
	return dir, m, err
}

func (a *API) writeSamples(ctx context.Context, m tsdb.BlockMeta, longTerm bool) (string, tsdb.BlockMeta, error) {
	if !longTerm || !a.cfg.FSM.Settings().Bucket {
		return a.cfg.FSM.WriteBlock(ctx, m)
	}
	dir, m, err := a.cfg.Imports.Export(ctx, a.cfg.Stored, m)
	if err != nil { // The bucket may be down, or not listed yet.
		err = httpapi.Error{Err: cmp.Or(context.Cause(ctx), err), Code: http.StatusServiceUnavailable}
	}
	return dir, m, err
}
