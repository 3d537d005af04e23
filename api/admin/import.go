// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/cluster/imports"
)

// importIdleTimeout limits the wait for the next bytes of an import, because a stalled client blocks
// other imports.
const importIdleTimeout = 5 * time.Minute

// Importer imports TSDB blocks into the cluster. *imports.Importer implements it.
type Importer interface {
	// Import imports the blocks in a tar archive. It may return both a report and an error.
	Import(ctx context.Context, o imports.Options, tarball io.Reader) (*imports.Report, error)
	ImportBlocks(ctx context.Context, o imports.Options, dirs ...string) (*imports.Report, error)
	Export(ctx context.Context, source storage.Queryable, m tsdb.BlockMeta) (string, tsdb.BlockMeta, error)
	Retention() imports.Retention
	Limits(imports.Choice) imports.Limits
}

// importBlocks imports the request body, a tar archive of block directories, at a single Raft
// index. Existing samples take precedence over imported ones. After it returns, every live node
// serves the new samples.
func (a *API) importBlocks(w http.ResponseWriter, r *http.Request) (res adminResult, err error) {
	params := r.URL.Query()
	dedup, err := imports.ParseDedup(params.Get("dedup"))
	if err != nil {
		return res, httpapi.BadData(err)
	}
	ctx, options := r.Context(), imports.Options{Dedup: dedup, Waivers: &imports.Waivers{}, Choice: a.cfg.Retention.Choice()}
	isSet := func(name string) bool { return params.Get(name) == "true" }
	if isSet("batch") {
		options.Batch = &imports.Batch{SecondReplica: isSet("second_replica"), Verified: isSet("verified")}
	}
	for waiver, accepted := range options.Waivers.ByName() {
		*accepted = isSet(waiver.Param())
	}
	report, err := a.cfg.Imports.Import(ctx, options, &idleTimeoutBody{ctx, http.NewResponseController(w), r.Body})
	if report != nil {
		res = adminResult{index: report.Index, data: report}
	}
	// The caller of a batch checks the sum of the reports.
	if err == nil && !options.Waivers.AcceptSizeLimit && !isSet("batch") {
		if err := report.CheckSizeLimit(); err != nil {
			return res, postCommitError(res.index, http.StatusUnprocessableEntity, err)
		}
	}
	switch {
	case err == nil:
		return res, nil
	case errors.Is(err, imports.ErrRejected):
		return res, httpapi.BadData(err)
	case res.index > 0:
		return res, postCommitError(res.index, http.StatusInternalServerError, err)
	}
	return res, httpapi.Error{Err: err, Code: http.StatusServiceUnavailable, RetryAfter: "10"}
}

// idleTimeoutBody is a request body that fails if no data arrives for importIdleTimeout or if ctx
// is done. It overrides the server's read timeout, which is meant for small requests.
type idleTimeoutBody struct {
	ctx  context.Context
	conn *http.ResponseController
	body io.Reader
}

func (b *idleTimeoutBody) Read(p []byte) (int, error) {
	if err := b.ctx.Err(); err != nil {
		return 0, err
	}
	_ = b.conn.SetReadDeadline(time.Now().Add(importIdleTimeout))
	n, err := b.body.Read(p)
	_ = b.conn.SetReadDeadline(time.Time{}) // Processing the data may take any time.
	return n, err
}
