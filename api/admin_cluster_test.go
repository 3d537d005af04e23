// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster"
)

func TestDigestEndpoint(t *testing.T) {
	const path = "/api/v1/admin/cluster/digest"
	off := newInstance(t, func(c *api.Config) { c.Admin.Enable = false })
	require.Contains(t, off.do(http.MethodPost, path, "").text, "admin APIs disabled")

	i := newInstance(t, nil)
	last := i.write(t, "a", 1, 2, 3)
	require.Equal(t, 404, i.get(path).code, "GET must not be routed")
	a := i.form(http.MethodPost, path, fmt.Sprintf("start=%d&end=%d", last-1, last))
	require.Equal(t, 200, a.code, a.text)
	require.NotEmpty(t, a.header.Get("X-Deucalion-Index"))
	data := a.json(t)["data"].(map[string]any)
	require.Equal(t, "equal", data["result"])
	node := data["nodes"].([]any)[0].(map[string]any)
	require.Equal(t, "solo", node["id"])
	samples := node["result"].(map[string]any)["ranges"].([]any)[0].(map[string]any)
	require.EqualValues(t, 2, samples["samples"])
	require.EqualValues(t, (last-1)*1000, samples["mint"])
	require.Len(t, samples["hash"], 16)

	for target, text := range map[string]string{"?start=x": "start", "?end=x": "end", "?start=2&end=1": "before"} {
		a := i.do(http.MethodPost, path+target, "")
		require.Equal(t, 400, a.code)
		require.Contains(t, a.text, text)
	}
	i.Set(state{DigestErr: context.DeadlineExceeded})
	require.Equal(t, "1", i.do(http.MethodPost, path, "").header.Get("Retry-After"))
}

func TestMembershipEndpoints(t *testing.T) {
	const transfer, remove = "/api/v1/admin/cluster/transfer_leader", "/api/v1/admin/cluster/remove_peer"
	off := newInstance(t, func(c *api.Config) { c.Admin.Enable = false })
	i := newInstance(t, nil)
	for _, path := range []string{transfer, remove} {
		require.Contains(t, off.do(http.MethodPost, path+"?id=n2", "").text, "admin APIs disabled")
		require.Equal(t, 404, i.get(path+"?id=n2").code, "GET must not be routed")
	}
	for _, method := range []string{http.MethodPost, http.MethodPut} {
		for _, id := range []string{"", "?id=solo"} {
			a := i.do(method, transfer+id, "")
			require.Equal(t, 200, a.code, a.text)
			require.JSONEq(t, `{"status":"success","data":{"leader":"solo"}}`, a.text)
		}
		a := i.form(method, remove, "id=dead")
		require.Equal(t, 200, a.code, a.text)
		require.JSONEq(t, `{"status":"success","data":{"index":7,"voters":["solo"],"running":true}}`, a.text)
		require.Equal(t, "7", a.header.Get("X-Deucalion-Index"))
	}
	require.Contains(t, i.form(http.MethodPost, remove, "id=dead&force=true").text, `"released":["rule_files"]`)
	require.NotContains(t, i.form(http.MethodPost, remove, "id=dead&force=false").text, "released")
	require.Equal(t, 400, i.form(http.MethodPost, remove, "id=dead&force=maybe").code)
	i.Set(state{Away: []string{"dead"}})
	require.Equal(t, 200, i.form(http.MethodPost, remove, "id=dead&if_unreachable=true").code)
	require.Equal(t, 409, i.form(http.MethodPost, remove, "id=solo&if_unreachable=true").code)
	require.Equal(t, 400, i.form(http.MethodPost, remove, "id=solo&if_unreachable=maybe").code)
	a := i.do(http.MethodPost, remove, "")
	require.Equal(t, 400, a.code)
	require.Contains(t, a.text, "no id parameter")

	for name, tc := range map[string]struct {
		err   error
		code  int
		typ   string
		retry string
	}{
		"unknown":         {fmt.Errorf("%w: n9 is not a cluster member", cluster.ErrUnknownNode), 404, "not_found", ""},
		"rejected":        {fmt.Errorf("%w: node n2 is alive", cluster.ErrRejected), 409, "conflict", ""},
		"no leader":       {cluster.ErrNoLeader, 503, "unavailable", "1"},
		"transfer failed": {cluster.ErrTransfer, 503, "unavailable", "1"},
		"shutting down":   {cluster.ErrStopped, 503, "unavailable", "1"},
	} {
		i.Set(state{MembershipErr: tc.err})
		for _, path := range []string{transfer, remove} {
			a := i.do(http.MethodPost, path+"?id=n2", "")
			require.Equal(t, tc.code, a.code, name)
			require.Equal(t, tc.typ, a.json(t)["errorType"], name)
			require.Contains(t, a.text, tc.err.Error(), name)
			require.Equal(t, tc.retry, a.header.Get("Retry-After"), name)
		}
	}
}

func TestQuarantineEndpoints(t *testing.T) {
	const list, lift = "/api/v1/admin/cluster/quarantine", "/api/v1/admin/cluster/quarantine/lift"
	off := newInstance(t, func(c *api.Config) { c.Admin.Enable = false })
	require.Contains(t, off.get(list).text, "admin APIs disabled")
	require.Contains(t, off.do(http.MethodPost, lift+"?all=true", "").text, "admin APIs disabled")

	i := newInstance(t, nil)
	require.JSONEq(t, `{"status":"success","data":{"work":[]}}`, i.get(list).text)
	for params, code := range map[string]int{"": 400, "?id=0a&all=true": 400, "?id=0a&id=0b": 400, "?id=0a": 404, "?all=true": 200} {
		require.Equal(t, code, i.do(http.MethodPost, lift+params, "").code, params)
	}
}
