// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/web"
)

func TestDeleteLogsUserWithSelector(t *testing.T) {
	for path, body := range map[string]string{
		"/api/v1/admin/tsdb/delete_series?match[]=salary": "",
		"/api/v2/admin/tsdb/delete_series":                `{"matchers":[{"name":"__name__","value":"salary"}]}`,
	} {
		var log strings.Builder
		i := newInstance(t, func(c *api.Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
		ctx := web.WithCaller(t.Context(), web.Caller{Password: web.PasswordVerified, User: "alice"})
		i.handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodPost, path, strings.NewReader(body)))
		require.Regexp(t, `Deleted samples.*salary.* by=alice`, log.String(), path)
	}
}
