// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"errors"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
)

func TestLifecycle(t *testing.T) {
	var reloadErr error
	reloads, quits := 0, 0
	i := newInstance(t, func(c *api.Config) {
		c.Lifecycle.Enable = true
		c.Lifecycle.Reload = func() error { reloads++; return reloadErr }
		c.Lifecycle.Quit = func() { quits++ }
	})
	for _, method := range []string{http.MethodPost, http.MethodPut} {
		a := i.do(method, "/-/reload", "")
		require.Equal(t, 200, a.code)
		require.Empty(t, a.text)
	}
	reloadErr = errors.New("bad file")
	a := i.do(http.MethodPost, "/-/reload", "")
	require.Equal(t, 500, a.code)
	require.Equal(t, "failed to reload config: bad file\n", a.text)
	require.Equal(t, 3, reloads)

	a = i.do(http.MethodPut, "/-/quit", "")
	require.Equal(t, 200, a.code)
	require.Equal(t, "Requesting termination... Goodbye!", a.text)
	require.Equal(t, "Termination already in progress.", i.do(http.MethodPost, "/-/quit", "").text)
	require.Equal(t, 1, quits)
	for _, path := range []string{"/-/reload", "/-/quit"} {
		a := i.get(path)
		require.Equal(t, 405, a.code)
		require.Equal(t, "Only POST or PUT requests allowed", a.text)
	}
}

func TestLifecycleIsOffByDefault(t *testing.T) {
	i := newInstance(t, nil)
	for _, path := range []string{"/-/reload", "/-/quit"} {
		for _, method := range []string{http.MethodPost, http.MethodPut} {
			a := i.do(method, path, "")
			require.Equal(t, 403, a.code)
			require.Equal(t, "Lifecycle API is not enabled.", a.text)
		}
		require.Equal(t, 405, i.get(path).code)
	}
}
