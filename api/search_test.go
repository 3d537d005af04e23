// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
)

func TestSearch(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Search = api.SearchOptions{Enable: true, MaxLimit: 10} })
	for _, name := range []string{"http_requests_total", "http_errors_total", "up"} {
		i.write(t, name, 1)
	}
	a := i.get("/api/v1/search/metric_names?search[]=http")
	require.Equal(t, 200, a.code, a.text)
	require.Contains(t, a.text, "http_requests_total")
	require.Contains(t, a.text, "http_errors_total")
	require.NotContains(t, a.text, `"up"`)
	require.NotEmpty(t, a.header.Get("X-Deucalion-Index"))
	require.Contains(t, i.get("/api/v1/search/label_names?search[]=jo").text, "job")
	require.Contains(t, i.get("/api/v1/search/label_values?label=job").text, `"j"`)
	require.Equal(t, 400, i.get("/api/v1/search/label_names?limit=11").code)
	off := newInstance(t, nil).get("/api/v1/search/label_names")
	require.Equal(t, 500, off.code)
	require.Contains(t, off.text, "search API disabled")
}
