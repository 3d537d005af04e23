// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func TestPeersCommandShowsUnreachableNodeAsSuspect(t *testing.T) {
	_, out, _ := runWithResponse(t, 200, `{"status":"success","data":{"nodes":[{"id":"n1","role":"unreachable","alive":true}]}}`, "peers")
	require.Regexp(t, `n1 +unreachable +false +suspect `, out)
}

func TestPeersCommand(t *testing.T) {
	const response = `{"status":"success","data":{"leader":"n1","cluster_id":"c","nodes":[
		{"id":"n1","role":"leader","raft_address":"h1:1","http_address":"h1:3","applied_index":70,"commit_index":70,"voter":true,"alive":true},
		{"id":"n2","role":"nonvoter","raft_address":"h2:1","http_address":"h2:3","applied_index":60,"lag":10,"alive":true,"recovering":"wiped","disk":"low","catch_up":{}},
		{"id":"n3","role":"unreachable","raft_address":"h3:1","voter":true,"err":"no\nanswer"}]}}`
	request, out, code := runWithResponse(t, 200, response, "peers")
	require.Zero(t, code, out)
	require.Equal(t, "GET /p/api/v1/cluster ", request)
	require.Equal(t, `NODE  ROLE         VOTER  ALIVE  ADDRESS  HTTP  APPLIED  LAG  NOTES
n1    leader       true   true   h1:1     h1:3  70       0    -
n2    nonvoter     false  true   h2:1     h2:3  60       10   not voting: wiped; disk low; fetching a snapshot
n3    unreachable  true   false  h3:1     -     -        -    no answer
leader n1, cluster c
`, out)

	_, out, code = runWithResponse(t, 200, `{"status":"success","data":{"leader":"","nodes":[]}}`, "peers")
	require.Zero(t, code)
	require.Contains(t, out, "leader unknown")
	_, out, code = runWithResponse(t, 404, "not found", "peers")
	require.Equal(t, cli.ExitFailed, code)
	require.Contains(t, out, "404")
}

// The server decides what is wrong, so the unreachable voter causes no warning here.
func TestPeersPrintsTheFindingsOfTheServer(t *testing.T) {
	const response = `{"status":"success","data":{"nodes":[{"id":"n1","role":"unreachable","voter":true}],"findings":[
		{"severity":"critical","text":"a\nb","remedy":"c"},{"severity":"warning","text":"d"},{"severity":"info","text":"e"}]}}`
	const want = "warning: a\\nb; c\nwarning: d\n"
	_, out, code := runWithResponse(t, 200, response, "peers")
	require.Zero(t, code)
	require.True(t, strings.HasSuffix(out, "cluster unknown\n"+want), out)
	_, out, code = runWithResponse(t, 200, response, "peers", "--output=json")
	require.Zero(t, code)
	require.True(t, strings.HasPrefix(out, want+"["), out)
}
