// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/util/notifications"
	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/fsm"
)

func (a *API) version(w http.ResponseWriter, _ *http.Request) {
	if err := json.NewEncoder(w).Encode(a.cfg.Status.BuildInfo); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

// tsdbStatus replaces Prometheus's handler of /api/v1/status/tsdb, which gathers all metrics of the
// process to learn the number of chunks.
func (a *API) tsdbStatus(w http.ResponseWriter, r *http.Request) {
	limit, err := strconv.Atoi(cmp.Or(r.FormValue("limit"), strconv.Itoa(defaultCardinalityLimit)))
	if err != nil || limit < 1 {
		httpapi.RespondError(w, httpapi.BadData(errors.New("limit must be a positive number")))
		return
	}
	if limit > maxCardinalityLimit {
		httpapi.RespondError(w, httpapi.BadData(fmt.Errorf("limit must not exceed %d", maxCardinalityLimit)))
		return
	}
	s, err := a.cfg.FSM.Stats(model.MetricNameLabel, limit)
	if err != nil {
		httpapi.RespondError(w, httpapi.Error{Err: err, Code: http.StatusInternalServerError})
		return
	}
	top := s.IndexPostingStats
	httpapi.Respond(w, v1.TSDBStatus{
		HeadStats: v1.HeadStats{
			NumSeries: s.NumSeries, NumLabelPairs: top.NumLabelPairs, ChunkCount: int64(a.cfg.FSM.Storage().MemtableChunks()),
			MinTime: s.MinTime, MaxTime: s.MaxTime,
		},
		SeriesCountByMetricName:     v1.TSDBStatsFromIndexStats(top.CardinalityMetricsStats),
		LabelValueCountByLabelName:  v1.TSDBStatsFromIndexStats(top.CardinalityLabelStats),
		MemoryInBytesByLabelName:    v1.TSDBStatsFromIndexStats(top.LabelValueStats),
		SeriesCountByLabelValuePair: v1.TSDBStatsFromIndexStats(top.LabelValuePairsStats),
	})
}

// adminStats implements the methods of v1.TSDBAdminStats that the status handlers call. The
// embedded interface is nil.
type adminStats struct {
	v1.TSDBAdminStats
	fsm *fsm.FSM
}

func (s adminStats) BlockMetas() ([]tsdb.BlockMeta, error) { return s.fsm.Storage().BlockMetas(), nil }

// WALReplayStatus returns the zero value, because the Raft log is the only write-ahead log.
func (adminStats) WALReplayStatus() (tsdb.WALReplayStatus, error) {
	return tsdb.WALReplayStatus{}, nil
}

// StatusOptions provides the data for /api/v1/status and /api/v1/notifications.
type StatusOptions struct {
	Flags map[string]string
	// BuildInfo includes the version, from which clients infer the supported features.
	BuildInfo *v1.PrometheusVersion
	// Retention returns the retention setting as text, such as "15d".
	Retention func() string
	// LastReload returns whether the last configuration reload succeeded, and the time of the last
	// successful one.
	LastReload    func() (ok bool, at time.Time)
	Notifications *notifications.Notifications
	// Island returns a notice for users while this node is in island mode (degraded mode without
	// quorum), and "" otherwise.
	Island func() string
	// NoConfiguration says why this node has no configuration, and whether that makes it unready. It
	// returns "" if the node has one.
	NoConfiguration func() (reason string, unready bool)
	// Disk returns a warning for /-/ready while the disk is low, and otherwise "".
	Disk func() string
	// ObserveCheck is called with each readiness check and its result. It must not block.
	ObserveCheck func(r *http.Request, passed bool)
	// PassProbe reports whether a Kubernetes probe should succeed even though the node is not
	// ready. island is true if the node is in island mode. It is nil outside Kubernetes.
	PassProbe func(ctx context.Context, island bool) bool
	// LastPod reports whether this node is in island mode and serves the clients of a Kubernetes
	// Service, because no pod has a quorum. It must not block. It is nil outside Kubernetes.
	LastPod func() bool
}

// runtimeInfo returns the data for /api/v1/status/runtimeinfo.
func (a *API) runtimeInfo() (v1.RuntimeInfo, error) {
	hostname, err := os.Hostname()
	if err != nil {
		return v1.RuntimeInfo{}, err
	}
	cwd, err := os.Getwd()
	if err != nil {
		cwd = "<error retrieving current working directory>"
	}
	reloaded, at := a.cfg.Status.LastReload()
	return v1.RuntimeInfo{
		StartTime:           a.startTime,
		CWD:                 cwd,
		Hostname:            hostname,
		ServerTime:          time.Now().UTC(),
		ReloadConfigSuccess: reloaded,
		LastConfigTime:      at,
		GoroutineCount:      runtime.NumGoroutine(),
		GOMAXPROCS:          runtime.GOMAXPROCS(0),
		GOMEMLIMIT:          debug.SetMemoryLimit(-1),
		GOGC:                os.Getenv("GOGC"),
		GODEBUG:             os.Getenv("GODEBUG"),
		StorageRetention:    a.cfg.Status.Retention(),
	}, nil
}
