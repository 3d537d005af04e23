// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/quarantine"
)

// QuarantineList is the response of the admin calls that list and lift quarantines.
type QuarantineList struct {
	Work []protocol.QuarantinedWork `json:"work"`
}

func quarantineResult(work []protocol.QuarantinedWork) adminResult {
	return adminResult{data: QuarantineList{append([]protocol.QuarantinedWork{}, work...)}}
}

// listQuarantine returns the quarantined work of the cluster.
func (a *API) listQuarantine(http.ResponseWriter, *http.Request) (adminResult, error) {
	return quarantineResult(a.cfg.Quarantine.List()), nil
}

// liftQuarantine lifts the quarantine of the work in the id parameter, or of all work if the all
// parameter is true. It returns that work.
func (a *API) liftQuarantine(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	id := r.FormValue("id")
	all := r.FormValue("all") == "true"
	if all == (id != "") || len(r.Form["id"]) > 1 {
		return adminResult{}, httpapi.BadData(errors.New("provide either one id parameter or all=true"))
	}
	a.cfg.Logger.Info("Received request to lift a quarantine", "id", id, "client", r.RemoteAddr)
	lifted, err := a.cfg.Quarantine.Lift(r.Context(), id)
	switch {
	case errors.Is(err, quarantine.ErrNotQuarantined):
		return adminResult{}, httpapi.Error{Err: fmt.Errorf(`%w; "deucalion quarantine ls" lists the IDs`, err), Code: http.StatusNotFound}
	case err != nil: // No Retry-After, because this node no longer lists the work.
		return adminResult{}, httpapi.Error{Err: err, Code: http.StatusServiceUnavailable}
	}
	return quarantineResult(lifted), nil
}
