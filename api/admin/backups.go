// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"errors"
	"net/http"
	"regexp"
	"time"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/history/backup/schedule"
)

// backupID limits the IDs and names that callers can put into the replicated store.
var backupID = regexp.MustCompile(`^[0-9A-Za-z._-]{0,64}$`)

// beginBackup grants or renews the turn of a scheduled backup.
func (a *API) beginBackup(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	id := r.FormValue("turn")
	if id == "" || !backupID.MatchString(id) {
		return adminResult{}, httpapi.BadData(errors.New("the parameter turn must have 1 to 64 letters, digits, '.', '_' or '-'"))
	}
	turn, err := a.cfg.Backups.Begin(r.Context(), id)
	switch {
	case errors.Is(err, schedule.ErrNoSchedule):
		return adminResult{}, httpapi.BadData(err)
	case err != nil:
		return adminResult{}, httpapi.Error{Err: err, Code: http.StatusServiceUnavailable}
	}
	return adminResult{data: turn}, nil
}

// endBackup records a verified backup, releases a turn, or both.
func (a *API) endBackup(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	result := schedule.Result{Turn: r.FormValue("turn"), Name: r.FormValue("name"), PruningFailed: r.FormValue("pruning_failed") == "true"}
	if result.Turn+result.Name == "" || !backupID.MatchString(result.Turn) || !backupID.MatchString(result.Name) {
		return adminResult{}, httpapi.BadData(errors.New("provide turn, name or both, each with 1 to 64 letters, digits, '.', '_' or '-'"))
	}
	if result.Name != "" {
		var err error
		result.Duration, err = time.ParseDuration(r.FormValue("duration"))
		if err != nil || result.Duration < 0 {
			return adminResult{}, httpapi.BadData(errors.New("the parameter duration must be the time since the backup began, such as 90s"))
		}
		if r.FormValue("cluster_id") != a.cfg.FSM.Settings().ClusterID {
			return adminResult{}, httpapi.BadData(errors.New("the parameter cluster_id does not name this cluster"))
		}
	}
	if err := a.cfg.Backups.End(r.Context(), result); err != nil {
		return adminResult{}, httpapi.Error{Err: err, Code: http.StatusServiceUnavailable}
	}
	return adminResult{data: struct{}{}}, nil
}
