// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

// The expected documents are a released interface: add fields, but do not change any.
func TestJSONOutput(t *testing.T) {
	const id = "01HZZZZZZZZZZZZZZZZZZZZZZZ"
	for _, tc := range []struct {
		command, response, want string
		code                    int
	}{
		{"peers", `{}`, `[]`, cli.ExitOK},
		{"bucket ls", `{"warnings":["w"]}`, `[]`, cli.ExitOK},
		{"bucket verify", `{}`, `[]`, cli.ExitOK},
		{"quarantine ls", `{}`, `[]`, cli.ExitOK},
		{
			"peers",
			`{"cluster_id":"c","nodes":[{"id":"n1","role":"leader","raft_address":"h:1","http_address":"h:2","applied_index":7,"voter":true,"alive":true},
			{"id":"n2","role":"unreachable","voter":true,"err":"down"}],
			"configuration":{"in_effect":"ab","nodes":[{"id":"n1","state":"differs","differences":[{"section":"rule_files"}]},{"id":"n2","state":"unreachable"}]}}`,
			`[{"id":"n1","cluster_id":"c","role":"leader","voter":true,"alive":true,"raft_address":"h:1","http_address":"h:2","applied_index":7,"lag":0,"notes":"",
			"configuration":{"state":"differs","in_effect":"ab","differences":["rule_files"]}},
			{"id":"n2","cluster_id":"c","role":"unreachable","voter":true,"alive":false,"raft_address":"","http_address":"","applied_index":null,"lag":null,"notes":"down",
			"configuration":{"state":"unreachable","in_effect":"ab","differences":[]}}]`,
			cli.ExitOK,
		},
		{
			"bucket ls", `{"blocks":[{"ulid":"` + id + `","max_time":1000,"bytes":5,"labels":"{}","owner":"own","state":"s"}]}`,
			`[{"ulid":"` + id + `","from":"1970-01-01T00:00:00Z","to":"1970-01-01T00:00:01Z","bytes":5,"labels":"{}","owner":"own","state":"s"}]`, cli.ExitOK,
		},
		{"bucket verify --block=b", `{"fault":"checksum"}`, `[{"ulid":"b","result":"failed","error":"checksum"}]`, cli.ExitFailed},
		{
			"quarantine ls", `{"work":[{"id":"0a","kind":"read","name":"up","nodes":["n1"],"until":"2026-01-02T03:04:05Z"}]}`,
			`[{"id":"0a","kind":"read","name":"up","crashed":["n1"],"rejected_by":[],"until":"2026-01-02T03:04:05Z"}]`, cli.ExitOK,
		},
		{
			"digest",
			`{"result":"incomplete","index":7,"nodes":[{"id":"n1","result":{"state_hash":"aa","ranges":[{"series":3,"samples":12,"hash":"cafe"}]}},{"id":"n2","missing":"down"}]}`,
			`{"result":"incomplete","index":7,"nodes":[{"id":"n1","differs":false,"series":3,"samples":12,"hash":"cafe","state_hash":"aa","error":""},
			{"id":"n2","differs":false,"series":null,"samples":null,"hash":"","state_hash":"","error":"down"}]}`,
			exitTrouble,
		},
	} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, `{"data":`+tc.response+`}`)
		}))
		stdout, stderr, code := runCLI(t, append(strings.Fields(tc.command), "--output=json", "--url="+s.URL)...)
		s.Close()
		require.Equal(t, tc.code, code, stderr)
		require.JSONEq(t, tc.want, stdout, tc.command)
	}
}
