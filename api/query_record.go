// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/targets"
	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// recordRequest lists an HTTP request as an active query. The caller must end the query.
func (a *admission) recordRequest(ctx context.Context, r *http.Request, kind, text string, read *readbudget.Read) (context.Context, *querystats.Query) {
	listsTargets := targets.HasPath(strings.TrimPrefix(kind, "/api/v1"))
	if a.queries == nil || listsTargets {
		return ctx, nil
	}
	if kind == "/api/v1/label/:name/values" {
		kind = "/api/v1" + r.URL.Path
	}
	subject := querystats.Subject{Kind: kind, Query: text}
	return a.queries.Begin(ctx, querystats.Request{Subject: subject, Range: requestedRange(r.Form), Caller: web.SenderOf(r)}, read)
}

// requestedRange returns the time range of a request. It ignores invalid values, which the handler
// reports.
func requestedRange(params url.Values) querystats.Range {
	millis := func(text string) int64 {
		if text == "" {
			return 0
		}
		t, err := httpapi.ParseTime(text)
		if err != nil {
			return 0
		}
		return t.UnixMilli()
	}
	at := millis(params.Get("time"))
	if at != 0 {
		return querystats.Range{Start: at, End: at}
	}
	span := querystats.Range{Start: millis(params.Get("start")), End: millis(params.Get("end"))}
	if params.Has("step") {
		span.Step = httpapi.DurationOrZero(params.Get("step")).Milliseconds()
	}
	return span
}
