// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strconv"

	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/history/ship"
	"github.com/deucaliondb/deucalion/internal/query/admission"
	"github.com/deucaliondb/deucalion/storage/plan"
)

// indexed is what a series takes while the index of a block is written.
const indexed = 512

// exportsAtOnce bounds the blocks that are written for backups at once. They are made anew from the samples, so they are the same on all
// nodes.
const exportsAtOnce = 2

// partitions tells a backup which spans of time have samples, and which of them may have changed since a log index. All that was
// acknowledged before is in them.
func (a admin) partitions(_ http.ResponseWriter, r *http.Request) (outcome, error) {
	since := uint64(0)
	if s := r.FormValue("since"); s != "" {
		var err error
		if since, err = strconv.ParseUint(s, 10, 64); err != nil {
			return outcome{}, badData(fmt.Errorf("invalid parameter %q: %w", "since", err))
		}
	}
	if err := a.await(r.Context(), Linearizable, 0); err != nil {
		return outcome{}, err
	}
	h := client.History{ClusterID: a.cfg.FSM.Settings().ClusterID, Labels: a.externalLabels().Map(), Partitions: []client.Partition{}}
	h.Index, _ = a.cfg.FSM.Applied()
	h.Terms = a.cfg.FSM.Terms()
	h.ReplicaLabels = a.cfg.FSM.Settings().TakenOff()
	var err error
	if h.LongTerm, err = ship.Describe(a.cfg.FSM); err != nil {
		return outcome{}, err
	}
	all := a.cfg.FSM.Partitions(since)
	for _, w := range slices.Sorted(maps.Keys(all)) {
		h.Partitions = append(h.Partitions, client.Partition{Start: w * plan.Partition, End: (w + 1) * plan.Partition, Changed: all[w]})
	}
	return outcome{index: h.Index, data: h}, nil
}

// export sends the samples from start to before end as the tar of a block, or 204 if there are none.
func (a admin) export(w http.ResponseWriter, r *http.Request) {
	mint, maxt, err := rangeParams(r)
	if err == nil && mint >= maxt {
		err = errors.New("end timestamp must be after start time")
	}
	if err != nil {
		respondError(w, badData(err))
		return
	}
	if err := a.sendBlock(w, r, tsdb.BlockMeta{MinTime: mint, MaxTime: maxt}); err != nil {
		respondError(w, err)
	}
}

func (a admin) sendBlock(w http.ResponseWriter, r *http.Request, m tsdb.BlockMeta) error {
	_, index, err := a.consistencyOf(r)
	if err == nil {
		err = a.await(r.Context(), Local, index)
	}
	if err != nil {
		return err
	}
	if err := a.exports.Start(r.Context()); err != nil {
		return err
	}
	defer a.exports.Done()
	ctx, read := a.cfg.Budget.Begin(r.Context(), "/api/v1/admin/tsdb/export", fmt.Sprintf("start=%d end=%d", m.MinTime, m.MaxTime))
	defer read.End()
	if why := read.Refusal(); why != nil {
		return why
	}
	if err := admission.Take(ctx, indexed*a.cfg.FSM.SeriesCount()); err != nil {
		return err
	}
	dir, m, err := a.cfg.FSM.WriteBlock(ctx, m)
	defer os.RemoveAll(dir) // a restart empties its place
	switch {
	case err != nil:
		return err
	case m.Stats.NumSamples == 0:
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
	w.Header().Set("Content-Type", "application/x-tar")
	if err := client.Pack(w, dir); err != nil {
		panic(http.ErrAbortHandler) // the client must not take the part that it has for the whole
	}
	return nil
}
