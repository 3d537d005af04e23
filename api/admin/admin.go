// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/grafana/regexp"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	promgate "github.com/prometheus/prometheus/util/gate"
	"github.com/prometheus/prometheus/util/httputil"

	"github.com/deucaliondb/deucalion/api/fanout"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/readgate"
	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/backup/schedule"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/monitor/rules/backfill"
	"github.com/deucaliondb/deucalion/storage/gaps"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// Options configures the admin API, which modifies the data or the cluster.
type Options struct {
	// Enable enables the admin API.
	Enable  bool
	Imports Importer
	Digests ConsistencyChecker
	// Quarantine lists and lifts the quarantines of crash-loop protection.
	Quarantine *quarantine.Quarantine
	// PushedConfig stores and activates pushed configuration.
	PushedConfig config.Service
	// Backups records backups, even if none are scheduled.
	Backups *schedule.Schedule
	// Bucket is nil if the node has no object storage.
	Bucket Bucket
	// ChangesFull reports whether too many deletes are waiting to be applied to object storage, in
	// which case new deletes are rejected.
	ChangesFull func() bool
	// Stored is like api.Config.Exact, but includes object storage even if queries leave it out, because
	// deletes still apply there.
	Stored storage.Queryable
	// Erase completes a tombstone cleanup; see maintenance.Manager.Erase.
	Erase func(ctx context.Context, cleanup uint64, away []string) (unfinished []error)
}

// Config holds the dependencies and options of the API.
type Config struct {
	Options
	NodeID  string
	FSM     *fsm.FSM
	Cluster Cluster
	Nodes   *fanout.Nodes
	Gate    *readgate.Gate
	// Budget limits the memory of the calls that read samples.
	Budget *readbudget.Budget
	Parser parser.Parser
	// Gaps lists the time ranges in which a backup would be incomplete.
	Gaps           *gaps.List
	ExternalLabels func() labels.Labels
	Retention      Retention
	Backfill       Backfill
	// RecentQueries returns the queries with which a new deny rule is compared.
	RecentQueries func(context.Context) (recent []querystats.Total, warnings []string)
	// BucketConfigFile is the value of --objstore.config-file, which backups record.
	BucketConfigFile string
	// CORSOrigin matches the origins that may read the responses.
	CORSOrigin *regexp.Regexp
	Logger     *slog.Logger
}

// API serves the admin calls. Safe for concurrent use.
type API struct {
	cfg Config

	exports     *promgate.Gate        // limits concurrent block exports, which use disk space
	dryRuns     *promgate.Gate        // limits concurrent dry runs of deletes, which use CPU
	denyChanges *promgate.Gate        // admits one change of the deny rules
	backfills   *promgate.Gate        // admits one slice of a rule backfill, whose results use memory
	backfilled  *backfill.Memory      // accounts for those results
	catalog     *bucket.CatalogReader // caches the description of long-term storage for backups
	previewing  atomic.Bool           // whether a preview of a retention policy is running
}

// New returns an API.
func New(cfg Config) *API {
	return &API{
		cfg:         cfg,
		exports:     promgate.New(maxConcurrentExports),
		dryRuns:     promgate.New(maxConcurrentDryRuns),
		denyChanges: promgate.New(1),
		backfills:   promgate.New(1),
		backfilled:  backfill.NewMemory(cfg.FSM.Memory()),
		catalog:     bucket.NewCatalogReader(cfg.FSM),
	}
}

// headerNote is like httpapi.HeaderWarning, for what does not make the call incomplete. Scripts
// repeat a cleanup until it has no warning.
const headerNote = "X-Deucalion-Note"

// adminResult is the result of an admin call.
type adminResult struct {
	index    uint64 // Raft index of the committed entry, even on error; 0 if there is none
	data     any    // response data; nil for 204 No Content
	warnings []string
	note     string // sent in headerNote
}

// adminCall implements an admin endpoint. It returns its result, and API.serve writes the
// response.
type adminCall func(http.ResponseWriter, *http.Request) (adminResult, error)

// Routes registers the admin endpoints.
func (a *API) Routes(handle func(methods, path string, h http.HandlerFunc)) {
	handle("POST PUT DELETE", "/admin/tsdb/delete_series", a.serve(a.deleteSeries))
	handle("POST", "/admin/tsdb/delete_series/preview", a.serve(a.previewDelete))
	handle("POST PUT", "/admin/tsdb/clean_tombstones", a.serve(a.cleanTombstones))
	handle("POST PUT", "/admin/tsdb/snapshot", a.serve(a.snapshot))
	// A node that is not ready may need these two calls to free its disk.
	handle("GET", snapshotsPath, a.WhenEnabled(respondWith(a.listSnapshots)))
	handle("POST PUT", deleteSnapshotPath, a.WhenEnabled(respondWith(a.deleteSnapshot)))
	handle("POST PUT", "/admin/tsdb/import", a.serve(a.importBlocks))
	handle("GET", "/admin/tsdb/partitions", a.serve(a.partitions))
	handle("GET", "/admin/tsdb/export", a.Guard(a.export))
	handle("POST", "/admin/backup/begin", a.serve(a.beginBackup))
	handle("POST", "/admin/backup/end", a.serve(a.endBackup))
	handle("POST", "/admin/retention/preview", a.serve(a.previewRetention))
	handle("POST", "/admin/rules/backfill", a.serve(a.backfillRules))
	handle("POST PUT", "/admin/deny_rules/add", a.serve(a.addDenyRule))
	handle("POST PUT", "/admin/deny_rules/remove", a.serve(a.removeDenyRule))
	handle("GET", "/admin/bucket/blocks", a.serve(a.withBucket(a.bucketBlocks)))
	handle("POST PUT", "/admin/bucket/adopt", a.serve(a.withBucket(a.bucketAdopt)))
	handle("POST PUT", "/admin/bucket/forget", a.serve(a.withBucket(a.bucketForget)))
	handle("POST PUT", "/admin/bucket/inherit", a.serve(a.withBucket(a.bucketInherit)))
	handle("POST PUT", "/admin/bucket/verify", a.serve(a.withBucket(a.bucketVerify)))
	handle("POST PUT", "/admin/cluster/digest", a.serve(a.digest))
	handle("POST PUT", "/admin/cluster/transfer_leader", a.serve(a.transferLeader))
	handle("POST PUT", "/admin/cluster/remove_peer", a.serve(a.removePeer))
	// A node that is not ready can pass this call on, and a restart may be what it needs.
	handle("POST PUT", "/admin/cluster/restart_node", a.WhenEnabled(respondWith(a.restartNode)))
	handle("POST PUT", "/admin/cluster/confirm_upgrade", a.serve(a.confirmUpgrade))
	handle("GET", "/admin/cluster/quarantine", a.serve(a.listQuarantine))
	handle("POST PUT", "/admin/cluster/quarantine/lift", a.serve(a.liftQuarantine))
	a.configRoutes(handle)
}

// Guard rejects requests unless the admin API is enabled and the node is ready.
func (a *API) Guard(next http.HandlerFunc) http.HandlerFunc {
	return a.cfg.Gate.WhenReady(a.WhenEnabled(next))
}

// WhenEnabled is like Guard, for a call that also works on a node that is not ready.
func (a *API) WhenEnabled(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		httputil.SetCORS(w, a.cfg.CORSOrigin, r)
		w.Header().Set(httpapi.HeaderNode, a.cfg.NodeID)
		if !a.cfg.Enable {
			httpapi.RespondError(w, httpapi.Error{Err: client.ErrAdminDisabled, Code: http.StatusInternalServerError, Type: "unavailable"})
			return
		}
		// The request has been read. Clear the read deadline, which would cancel a long-running
		// call.
		_ = http.NewResponseController(w).SetReadDeadline(time.Time{})
		next(w, r)
	}
}

// serve returns a handler for call that passes the checks of Guard first.
func (a *API) serve(call adminCall) http.HandlerFunc { return a.Guard(respondWith(call)) }

// respondWith returns a handler that runs call and writes its result as the response.
func respondWith(call adminCall) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		res, err := call(w, r)
		if res.index != 0 {
			w.Header().Set(httpapi.HeaderIndex, strconv.FormatUint(res.index, 10))
		}
		if res.note != "" {
			w.Header().Set(headerNote, res.note)
		}
		switch {
		case err != nil:
			httpapi.RespondError(w, err)
		case res.data == nil:
			for _, warning := range res.warnings {
				w.Header().Add(httpapi.HeaderWarning, warning)
			}
			w.WriteHeader(http.StatusNoContent)
		default:
			httpapi.Respond(w, res.data, res.warnings...)
		}
	}
}

// postCommitError wraps an error that occurred after the call's entry was committed at index.
func postCommitError(index uint64, code int, err error) error {
	return httpapi.Error{Err: fmt.Errorf("accepted by the cluster at index %d, but: %w", index, err), Code: code}
}
