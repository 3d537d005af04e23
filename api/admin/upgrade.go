// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"net/http"
)

// confirmUpgrade raises the log format level, and returns the new one.
func (a *API) confirmUpgrade(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	a.cfg.Logger.Info("Received request to confirm the upgrade", "client", r.RemoteAddr)
	ctx, cancel := context.WithTimeout(r.Context(), membershipTimeout)
	defer cancel()
	result, err := a.cfg.Cluster.ConfirmUpgrade(ctx)
	if err != nil {
		return adminResult{}, membershipError(err)
	}
	return adminResult{index: result.Index, data: result}, nil
}
