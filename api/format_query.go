// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"fmt"
	"net/http"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/query/syntax"
)

// formatQuery replaces Prometheus's handler of /api/v1/format_query, which takes seconds for a
// thousand terms and cannot be canceled.
func (a *API) formatQuery(w http.ResponseWriter, r *http.Request) {
	var text string
	expr, err := a.cfg.Parser.ParseExpr(r.FormValue("query"))
	if err == nil {
		text, err = syntax.Format(expr)
	}
	if err != nil {
		httpapi.RespondError(w, httpapi.BadData(fmt.Errorf("invalid parameter %q: %w", "query", err)))
		return
	}
	httpapi.Respond(w, text)
}
