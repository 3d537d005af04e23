// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// Timeouts of the admin calls that only apply a log entry.
const (
	proposeTimeout = 10 * time.Second
	deleteTimeout  = 30 * time.Second
)

// deleteSeries deletes the samples selected by the match[] parameters atomically, in one log entry.
// After it returns, no node serves the deleted samples.
func (a *API) deleteSeries(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	if err := rejectDryRun(r.Form); err != nil {
		return adminResult{}, httpapi.BadData(err)
	}
	selectors, mint, maxt, err := httpapi.SelectionParams(r, a.cfg.Parser)
	if err != nil {
		return adminResult{}, httpapi.BadData(err)
	}
	return a.deleteSelected(r.Context(), selectors, mint, maxt)
}

func (a *API) deleteSelected(ctx context.Context, selectors [][]*labels.Matcher, mint, maxt int64) (adminResult, error) {
	if a.cfg.ChangesFull() {
		err := errors.New("too many deletes are waiting to be applied to object storage " +
			"(see deucalion_ship_failures_total): try again later")
		return adminResult{}, httpapi.Error{Err: err, Code: http.StatusServiceUnavailable, RetryAfter: "60"}
	}
	e := entry.EncodeDelete(entry.Delete{ID: requestID(), Selectors: selectors, Mint: mint, Maxt: maxt})
	res, _, err := a.onAllNodes(ctx, e, entry.Mode{}, "", deleteTimeout)
	committed := res.index > 0 // Even if the wait for the other nodes has failed.
	if committed {
		var selectorTexts []string
		for _, ms := range selectors {
			selectorTexts = append(selectorTexts, (&parser.VectorSelector{LabelMatchers: ms}).String())
		}
		a.cfg.Logger.Info("Deleted samples",
			"of", selectorTexts, "from", time.UnixMilli(mint).UTC(), "to", time.UnixMilli(maxt).UTC(), "index", res.index,
			"by", web.CallerFrom(ctx).Name())
	}
	return res, err
}

// cleanTombstones rewrites the blocks that contain deleted samples, and then erases the other copies
// of deleted series, on every node.
func (a *API) cleanTombstones(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	if err := rejectDryRun(r.Form); err != nil {
		return adminResult{}, httpapi.BadData(err)
	}
	return a.clean(r.Context())
}

// clean runs a tombstone cleanup. It continues if the client or a proxy gives up, because the nodes
// rewrite their blocks in any case, and nobody else would start the erasure afterward.
func (a *API) clean(ctx context.Context) (adminResult, error) {
	if err := ctx.Err(); err != nil {
		return adminResult{}, err
	}
	ctx, id := context.WithoutCancel(ctx), requestID()
	res, away, err := a.onAllNodes(ctx, entry.EncodeClean(id), entry.Mode{}, id, progress.StallTimeout)
	if err != nil {
		return res, err
	}
	ctx, cancel := progress.Watch(ctx, progress.StallTimeout)
	defer cancel()
	// The blocks are clean and their space is free, so what is left is no reason to fail the call.
	for _, cause := range a.cfg.Erase(ctx, res.index, away) {
		a.cfg.Logger.Warn("A tombstone cleanup has left copies of deleted series or their selectors; repeat it to erase them", "err", cause)
		res.warnings = append(res.warnings, fmt.Sprintf("deleted series or their selectors are still on disk: %v; "+
			"repeat the cleanup once that is resolved", cause))
	}
	res.note = a.snapshotNote(ctx)
	return res, nil
}

// snapshotNote names the user snapshots, which a cleanup leaves as they are. It returns "" if there
// are none. Even a snapshot from after a delete has the samples, because it links whole blocks.
func (a *API) snapshotNote(ctx context.Context) string {
	const maxNamed = 3
	list, _, err := a.allSnapshots(ctx)
	if err != nil {
		return fmt.Sprintf("cannot list the user snapshots, which may still hold the deleted samples: %v", err)
	}
	var names []string
	for _, s := range list[:min(len(list), maxNamed)] {
		names = append(names, s.Name)
	}
	if len(list) > maxNamed {
		names = append(names, fmt.Sprintf("and %d more", len(list)-maxNamed))
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("user snapshots may still hold the deleted samples and their disk space (%s); "+
		"delete those that you do not need, on the Cluster page or with deucalion snapshot delete", strings.Join(names, ", "))
}

// onAllNodes commits an entry and waits until all live nodes have applied it and finished its
// background task, if any. It returns the IDs of the nodes that are down.
func (a *API) onAllNodes(
	parent context.Context, data []byte, mode entry.Mode, task string, maxStall time.Duration,
) (res adminResult, down []string, err error) {
	res, err = a.commit(parent, data, mode)
	if err != nil {
		return res, nil, err
	}
	ctx, cancel := progress.Watch(parent, maxStall)
	defer cancel()
	down, err = a.cfg.Cluster.Requests.AwaitAll(ctx, res.index, task)
	return res, down, awaitError(res.index, err)
}

// commit commits an entry, and returns its index.
func (a *API) commit(ctx context.Context, data []byte, mode entry.Mode) (adminResult, error) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	result, err := a.cfg.Cluster.Requests.ProposeWith(ctx, data, mode)
	if err != nil {
		return adminResult{}, err
	}
	res := adminResult{index: result.Index}
	if result.Err != "" {
		return res, httpapi.Error{Err: errors.New(result.Err), Code: http.StatusInternalServerError}
	}
	return res, nil
}

// awaitError returns the API error for a failed wait for the entry at index, or nil if err is nil.
func awaitError(index uint64, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, context.DeadlineExceeded):
		return postCommitError(index, http.StatusGatewayTimeout, err)
	}
	return postCommitError(index, http.StatusInternalServerError, err)
}

// requestID returns 16 random hexadecimal digits.
func requestID() string {
	return fmt.Sprintf("%016x", rand.Uint64())
}
