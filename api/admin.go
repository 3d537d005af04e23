// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/prometheus/util/httputil"
)

// AdminOptions are for the calls that change the data or the cluster.
type AdminOptions struct {
	// Enable opens them.
	Enable  bool
	Imports Importer
	Digests Comparer
	// Bucket is nil on a node without object storage.
	Bucket BucketAdmin
	// ChangesFull tells that deletes must wait for the object storage; nil if there is none.
	ChangesFull func() bool
}

// admin serves the calls below /api/v1/admin. Those that Prometheus 2.0 had over gRPC are served there too.
type admin struct{ *API }

// outcome is what an admin call has done.
type outcome struct {
	index    uint64 // of its entry in the log, also with an error; 0: none was committed
	data     any    // nil: there is nothing to tell
	warnings []string
}

// adminCall is a call over HTTP. It leaves the answer to admin.serve.
type adminCall func(http.ResponseWriter, *http.Request) (outcome, error)

// routes lists the calls.
func (a admin) routes(handle func(methods, path string, h http.HandlerFunc)) {
	handle("POST PUT DELETE", "/admin/tsdb/delete_series", a.serve(a.deleteSeries))
	handle("POST PUT", "/admin/tsdb/clean_tombstones", a.serve(a.cleanTombstones))
	handle("POST PUT", "/admin/tsdb/snapshot", a.serve(a.snapshot))
	handle("POST PUT", "/admin/tsdb/import", a.serve(a.importBlocks))
	handle("GET", "/admin/tsdb/partitions", a.serve(a.partitions))
	handle("GET", "/admin/tsdb/export", a.guard(a.export))
	handle("GET", "/admin/bucket/blocks", a.serve(a.withBucket(a.bucketBlocks)))
	handle("POST PUT", "/admin/bucket/adopt", a.serve(a.withBucket(a.bucketAdopt)))
	handle("POST PUT", "/admin/bucket/forget", a.serve(a.withBucket(a.bucketForget)))
	handle("POST PUT", "/admin/bucket/verify", a.serve(a.withBucket(a.bucketVerify)))
	handle("POST PUT", "/admin/cluster/digest", a.serve(a.digest))
	handle("POST PUT", "/admin/cluster/transfer_leader", a.serve(a.transferLeader))
	handle("POST PUT", "/admin/cluster/remove_peer", a.serve(a.removePeer))
}

// guard refuses all calls without Enable.
func (a admin) guard(next http.HandlerFunc) http.HandlerFunc {
	return a.whenReady(func(w http.ResponseWriter, r *http.Request) {
		httputil.SetCORS(w, a.cfg.Site.CORSOrigin, r)
		w.Header().Set(headerNode, a.id)
		if !a.cfg.Admin.Enable {
			respondError(w, failure{error: errors.New("admin APIs disabled"), code: http.StatusInternalServerError, typ: "unavailable"})
			return
		}
		if r.Method == http.MethodDelete {
			// net/http reads form bodies of POST, PUT and PATCH only.
			r = r.Clone(r.Context())
			r.Method = http.MethodPost
		}
		if err := r.ParseForm(); err != nil {
			respondError(w, badData(fmt.Errorf("error parsing form values: %w", err)))
			return
		}
		// The read timeout of the server would end a long wait; the request has been read.
		_ = http.NewResponseController(w).SetReadDeadline(time.Time{})
		next(w, r)
	})
}

// serve answers with what call returns.
func (a admin) serve(call adminCall) http.HandlerFunc {
	return a.guard(func(w http.ResponseWriter, r *http.Request) {
		did, err := call(w, r)
		if did.index != 0 {
			w.Header().Set(headerIndex, strconv.FormatUint(did.index, 10))
		}
		switch {
		case err != nil:
			respondError(w, err)
		case did.data == nil:
			w.WriteHeader(http.StatusNoContent)
		default:
			respond(w, did.data, did.warnings...)
		}
	})
}

// afterCommit is err for a call whose entry is in the log already.
func afterCommit(index uint64, code int, err error) error {
	return failure{error: fmt.Errorf("accepted by the cluster at index %d, but: %w", index, err), code: code}
}
