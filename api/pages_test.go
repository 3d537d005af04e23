// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
)

func TestConsoles(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	write("a.html", `{{template "head" .}}{{range query "a"}}a={{.Value}}{{end}} {{$params.x}} {{$path}} {{$externalLabels.dc}}`)
	write("bad.html", `{{nonsense}}`)
	write("h.lib", `{{define "head"}}<h1>{{pathPrefix}}</h1>{{end}}`)
	i := newInstance(t, func(c *api.Config) { c.Pages.ConsoleTemplates, c.Pages.ConsoleLibraries = dir, dir })
	i.write(t, "a", 1, 2, 3)
	a := i.get("/consoles/a.html?x=<y>")
	require.Equal(t, 200, a.code, a.text)
	require.Equal(t, "<h1></h1>a=3 &lt;y&gt; a.html x", a.text)
	require.NotEmpty(t, a.header.Get("X-Deucalion-Index"))
	require.Equal(t, 500, i.get("/consoles/bad.html").code)
	require.Equal(t, 404, i.get("/consoles/none.html").code)
	require.NotEqual(t, 200, i.get("/consoles/..%2f..%2fetc%2fpasswd").code)
}

// Consoles must read from the same source as queries, which includes remote_read endpoints.
func TestConsolesUseQuerySource(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "a.html"), []byte(`{{range query "a"}}a={{.Value}}{{end}}`), 0o600))
	other := newInstance(t, nil)
	other.write(t, "a", 7)
	i := newInstance(t, func(c *api.Config) { c.Pages.ConsoleTemplates, c.Source = dir, other.FSM })
	a := i.get("/consoles/a.html")
	require.Equal(t, 200, a.code, a.text)
	require.Equal(t, "a=7", a.text)
}

func TestUserAssets(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "x.txt"), []byte("mine"), 0o600))
	i := newInstance(t, func(c *api.Config) { c.Pages.UserAssets, c.Site.RoutePrefix = dir, "/prom" })
	require.Equal(t, "mine", i.get("/prom/user/x.txt").text)
	require.Equal(t, 404, i.get("/prom/user/y.txt").code)
	require.Equal(t, 404, newInstance(t, nil).get("/user/x.txt").code)
}
