// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// Timeouts of admin calls. Tombstone cleanup rewrites blocks and a snapshot flushes the memtable,
// on every node, so both take longer.
const (
	proposeTimeout  = 10 * time.Second
	deleteTimeout   = 30 * time.Second
	cleanTimeout    = 30 * time.Minute
	snapshotTimeout = 10 * time.Minute
)

// deleteSeries deletes the samples selected by the match[] parameters atomically, in one log entry.
// After it returns, no node serves the deleted samples.
func (a admin) deleteSeries(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	if err := rejectDryRun(r.Form); err != nil {
		return adminResult{}, badData(err)
	}
	selectors, mint, maxt, err := parseDelete(r, a.cfg.Parser)
	if err != nil {
		return adminResult{}, badData(err)
	}
	return a.deleteSelected(r.Context(), selectors, mint, maxt)
}

func (a admin) deleteSelected(ctx context.Context, selectors [][]*labels.Matcher, mint, maxt int64) (adminResult, error) {
	backlogFull := a.cfg.Admin.ChangesFull != nil && a.cfg.Admin.ChangesFull()
	if backlogFull {
		err := errors.New("too many deletes are waiting to be applied to object storage " +
			"(see deucalion_ship_failures_total): try again later")
		return adminResult{}, apiError{error: err, code: http.StatusServiceUnavailable, retryAfter: "60"}
	}
	e := entry.EncodeDelete(entry.Delete{ID: requestID(), Selectors: selectors, Mint: mint, Maxt: maxt})
	res, _, err := a.onAllNodes(ctx, e, "", deleteTimeout)
	committed := res.index > 0 // Even if the wait for the other nodes has failed.
	if committed {
		var selectorTexts []string
		for _, ms := range selectors {
			selectorTexts = append(selectorTexts, (&parser.VectorSelector{LabelMatchers: ms}).String())
		}
		a.logger.Info("Deleted samples",
			"of", selectorTexts, "from", time.UnixMilli(mint).UTC(), "to", time.UnixMilli(maxt).UTC(), "index", res.index)
	}
	return res, err
}

// cleanTombstones rewrites the blocks that contain deleted samples, on every node.
func (a admin) cleanTombstones(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	if err := rejectDryRun(r.Form); err != nil {
		return adminResult{}, badData(err)
	}
	return a.clean(r.Context())
}

func (a admin) clean(ctx context.Context) (adminResult, error) {
	id := requestID()
	res, _, err := a.onAllNodes(ctx, entry.EncodeClean(id), id, cleanTimeout)
	return res, err
}

// snapshot creates a snapshot with the same name and contents on every node.
//
// skip_head is validated but has no effect, because each node decides for itself which samples are
// still in memory, and the snapshots must not differ. chunk_encoding=xor writes chunks for Thanos
// and for Prometheus versions that cannot read the current encoding.
func (a admin) snapshot(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	if s := r.FormValue("skip_head"); s != "" {
		if _, err := strconv.ParseBool(s); err != nil {
			return adminResult{}, badData(fmt.Errorf("invalid parameter %q: unable to parse boolean: %w", "skip_head", err))
		}
	}
	e := r.FormValue("chunk_encoding")
	if e != "" && e != config.FloatChunkEncodingXOR {
		return adminResult{}, badData(fmt.Errorf("invalid parameter %q: %q; use %q, or omit it to keep the stored encoding", "chunk_encoding", e, config.FloatChunkEncodingXOR))
	}
	return a.makeSnapshot(r.Context(), e != "")
}

type snapshotData struct {
	Name string `json:"name"`
}

// makeSnapshot creates a snapshot on every node, and returns a warning for each node that is down.
func (a admin) makeSnapshot(ctx context.Context, xorOnly bool) (adminResult, error) {
	s := entry.UserSnapshot{
		ID:   requestID(),
		Name: time.Now().UTC().Format("20060102T150405Z0700") + "-" + requestID(),
		// Below this format level, all chunks are XOR-compatible anyway.
		Common: xorOnly && a.cfg.FSM.Settings().MinVersion >= entry.LevelStartTimestamps,
	}
	res, down, err := a.onAllNodes(ctx, entry.EncodeUserSnapshot(s), s.ID, snapshotTimeout)
	for _, id := range down {
		res.warnings = append(res.warnings, fmt.Sprintf("node %s is down and may never create this snapshot", id))
	}
	res.data = snapshotData{s.Name}
	return res, err
}

// onAllNodes commits an entry and waits until all live nodes have applied it and finished its
// background task, if any. It returns the IDs of the nodes that are down.
func (a admin) onAllNodes(
	parent context.Context, entry []byte, task string, timeout time.Duration,
) (res adminResult, down []string, err error) {
	ctx, cancel := context.WithTimeout(parent, proposeTimeout)
	defer cancel()
	result, err := a.cfg.Cluster.Propose(ctx, entry)
	if err != nil {
		return adminResult{}, nil, err
	}
	res.index = result.Index
	if result.Err != "" {
		return res, nil, apiError{error: errors.New(result.Err), code: http.StatusInternalServerError}
	}
	ctx, cancelWait := context.WithTimeout(parent, timeout)
	defer cancelWait()
	down, err = a.cfg.Cluster.AwaitAll(ctx, result.Index, task)
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		err = postCommitError(result.Index, http.StatusGatewayTimeout, err)
	case err != nil:
		err = postCommitError(result.Index, http.StatusInternalServerError, err)
	}
	return res, down, err
}

// requestID returns 16 random hexadecimal digits.
func requestID() string {
	return fmt.Sprintf("%016x", rand.Uint64())
}
