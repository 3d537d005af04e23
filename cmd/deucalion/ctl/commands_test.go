// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"archive/tar"
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func TestMembershipCommands(t *testing.T) {
	for name, tc := range map[string]struct {
		args            []string
		status          int
		response        string
		request, output string
		code            int
	}{
		"transfer":          {[]string{"transfer-leader"}, 200, `{"data":{"leader":"n3"}}`, "POST /p/api/v1/admin/cluster/transfer_leader ", "node n3 is now the leader\n", cli.ExitOK},
		"transfer to":       {[]string{"transfer-leader", "--id=n2"}, 200, `{"data":{"leader":"n2"}}`, "POST /p/api/v1/admin/cluster/transfer_leader n2", "node n2 is now the leader\n", cli.ExitOK},
		"transfer failed":   {[]string{"transfer-leader", "--id=n2"}, 503, `{"error":"no leader"}`, "POST /p/api/v1/admin/cluster/transfer_leader n2", "no leader", cli.ExitFailed},
		"remove":            {[]string{"remove-peer", "--id=n2"}, 200, `{"data":{"index":77,"voters":["n1","n3"]}}`, "POST /p/api/v1/admin/cluster/remove_peer n2", "node n2 removed at log index 77; voters now: n1, n3\nBoth voters", cli.ExitOK},
		"remove live":       {[]string{"remove-peer", "--id=n2"}, 200, `{"data":{"index":77,"voters":["n1"],"running":true}}`, "POST /p/api/v1/admin/cluster/remove_peer n2", "voters now: n1\nNode n2 is still running", cli.ExitOK},
		"remove rejected":   {[]string{"remove-peer", "--id=n2"}, 409, `{"error":"node n2 is alive"}`, "POST /p/api/v1/admin/cluster/remove_peer n2", "409 Conflict: node n2 is alive", cli.ExitFailed},
		"quarantine ls":     {[]string{"quarantine", "ls"}, 200, `{"data":{"work":[{"id":"0a","kind":"read","name":"up","nodes":["n1","n2"]}]}}`, "GET /p/api/v1/admin/cluster/quarantine ", "0a  read  n1,n2    all", cli.ExitOK},
		"lift":              {[]string{"quarantine", "lift", "--id=0a"}, 200, `{"data":{"work":[{"id":"0a","kind":"read","name":"up"}]}}`, "POST /p/api/v1/admin/cluster/quarantine/lift 0a", `lifted 0a: read "up"`, cli.ExitOK},
		"no admin API":      {[]string{"quarantine", "ls"}, 500, `{"error":"admin APIs disabled"}`, "GET /p/api/v1/admin/cluster/quarantine ", "start the server with --web.enable-admin-api", cli.ExitFailed},
		"lift without ID":   {[]string{"quarantine", "lift"}, 200, ``, "", "either --id or --all", cli.ExitUsage},
		"remove without ID": {[]string{"remove-peer"}, 200, ``, "", "--id", cli.ExitUsage},
	} {
		t.Run(name, func(t *testing.T) {
			request, out, code := runWithResponse(t, tc.status, tc.response, tc.args...)
			require.Equal(t, tc.code, code, out)
			require.Equal(t, tc.request, request)
			require.Contains(t, out, tc.output)
		})
	}
	for command, args := range map[string][]string{"peers": nil, "transfer-leader": nil, "remove-peer": {"--id=n2"}} {
		var out bytes.Buffer
		require.Equal(t, cli.ExitOK, run(t.Context(), []string{command, "--help"}, &out, &out))
		require.Contains(t, out.String(), "--url")
		require.Equal(t, cli.ExitUsage, run(t.Context(), append([]string{command, "--no-such"}, args...), &out, &out))
		require.Equal(t, cli.ExitFailed, run(t.Context(), append([]string{command, "--url=http://" + downAddress(t)}, args...), &out, &out))
	}
}

// The commands do not print a password that is part of --url.
func TestCommandsRedactPasswords(t *testing.T) {
	for _, status := range []int{http.StatusUnauthorized, http.StatusServiceUnavailable} {
		for _, response := range []string{"Unauthorized", `{"status":"error","error":"no leader"}`} {
			s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(status)
				_, _ = io.WriteString(w, response)
			}))
			for _, command := range []string{"peers", "transfer-leader", "digest", "healthcheck"} {
				var out bytes.Buffer
				at := strings.Replace(s.URL, "http://", "http://admin:hunter2@", 1)
				require.NotZero(t, run(t.Context(), []string{command, "--url=" + at}, &out, &out))
				require.Contains(t, out.String(), "returned "+strconv.Itoa(status))
				require.NotContains(t, out.String(), "hunter2", command)
			}
			s.Close()
		}
	}
}

func TestDigestCommand(t *testing.T) {
	const good = `"differs":false,"result":{"state_hash":"aa","ranges":[{"mint":0,"maxt":9,"series":3,"samples":12,"hash":"cafe"}],"seconds":1.5}`
	for name, tc := range map[string]struct {
		status   int
		response string
		code     int
		output   []string
	}{
		"equal": {200, `{"data":{"result":"equal","index":77,"nodes":[{"id":"n1",` + good + `}]}}`, 0, []string{"n1    ok       3       12       cafe", "equal at log index 77"}},
		"different": {
			200, `{"data":{"result":"mismatch","index":77,"differing":["n2"],"nodes":[{"id":"n1",` + good + `},{"id":"n2","differs":true,"result":{"ranges":[{"hash":"dead"}]}}]}}`,
			1,
			[]string{"n2    DIFFERS", "dead", "mismatch at log index 77: n2"},
		},
		"unreadable": {200, `{"data":{"result":"error","nodes":[{"id":"n2","result":{"err":"checksum"}}]}}`, 2, []string{"n2    ERROR", "n2: checksum"}},
		"missing":    {200, `{"data":{"result":"incomplete","nodes":[{"id":"n1",` + good + `},{"id":"n2","missing":"unreachable"}]}}`, 2, []string{"n1    ok       3       12       cafe", "n2    MISSING", "n2: unreachable"}},
		"rejected":   {503, `{"status":"error","error":"admin APIs disabled"}`, 2, []string{"admin APIs disabled"}},
		"not a node": {404, `not found`, 2, []string{"404", "not found"}},
	} {
		t.Run(name, func(t *testing.T) {
			request, out, code := runWithResponse(t, tc.status, tc.response, "digest", "--start=12")
			require.Equal(t, tc.code, code, out)
			require.Equal(t, "POST /p/api/v1/admin/cluster/digest 12", request)
			for _, want := range tc.output {
				require.Contains(t, out, want)
			}
		})
	}
	var out bytes.Buffer
	require.Equal(t, 2, run(t.Context(), []string{"digest", "--no-such"}, &out, &out))
	require.Equal(t, 2, run(t.Context(), []string{"digest", "--url=http://" + downAddress(t)}, &out, &out))
	require.Equal(t, 0, run(t.Context(), []string{"digest", "--help"}, &out, &out))
}

func TestHealthcheckCommand(t *testing.T) {
	hung := make(chan struct{})
	mux := http.NewServeMux()
	mux.HandleFunc("/-/ready", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("/p/-/ready", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "no leader", http.StatusServiceUnavailable)
	})
	mux.HandleFunc("/moved", func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/-/ready", http.StatusFound) })
	mux.HandleFunc("/hangs", func(_ http.ResponseWriter, r *http.Request) {
		select {
		case <-hung:
		case <-r.Context().Done():
		}
	})
	plain, secure := httptest.NewServer(mux), httptest.NewTLSServer(mux)
	t.Cleanup(func() {
		close(hung)
		plain.Close()
		secure.Close()
	})
	for name, tc := range map[string]struct {
		args   []string
		code   int
		output string
	}{
		"ready":       {[]string{"--url=" + plain.URL + "/-/ready"}, 0, ""},
		"not ready":   {[]string{"--url=" + plain.URL + "/p/-/ready"}, 1, "503 Service Unavailable: no leader"},
		"redirect":    {[]string{"--url=" + plain.URL + "/moved"}, 1, "302"},
		"hangs":       {[]string{"--url=" + plain.URL + "/hangs", "--timeout=50ms"}, 1, "deadline exceeded"},
		"down":        {[]string{"--url=http://" + downAddress(t)}, 1, "refused"},
		"certificate": {[]string{"--url=" + secure.URL + "/-/ready"}, 1, "certificate"},
		"insecure":    {[]string{"--url=" + secure.URL + "/-/ready", "--insecure"}, 0, ""},
		"help":        {[]string{"--help"}, 0, "/-/healthy"},
		"flag":        {[]string{"--no-such"}, 1, "unknown long flag"},
	} {
		t.Run(name, func(t *testing.T) {
			var out bytes.Buffer
			require.Equal(t, tc.code, run(t.Context(), append([]string{"healthcheck"}, tc.args...), &out, &out), out.String())
			if tc.output == "" {
				require.Empty(t, out.String())
			}
			require.Contains(t, out.String(), tc.output)
		})
	}
}

func TestImportCommand(t *testing.T) {
	dir := t.TempDir()
	const older, newer = "01HZZZZZZZZZZZZZZZZZZZZZZZ", "01J00000000000000000000000"
	for _, name := range []string{
		newer + "/meta.json", newer + "/index", newer + "/chunks/000001", newer + "/chunks/000002", newer + "/deletion-mark.json",
		older + "/meta.json", older + "/index", older + "/tombstones", older + "/chunks/000001", "notes/00000000", "lock",
	} {
		file := filepath.Join(dir, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o755))
		require.NoError(t, os.WriteFile(file, []byte(name), 0o644))
	}
	const good = `{"status":"success","data":{"index":9,"blocks":[{"ulid":"X","min_time":0,"max_time":1000,"series":2,"samples":30}],"samples":30,"duplicates":4,"warnings":["block X: beware"]}}`
	status, response, got := 200, good, []string{}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			_, _ = io.WriteString(w, `{"data":{"last_delete":0,"retention":{"undo_window_ns":0}}}`)
			return
		}
		got = nil
		for in := tar.NewReader(r.Body); ; {
			h, err := in.Next()
			if err != nil {
				require.ErrorIs(t, err, io.EOF)
				break
			}
			b, err := io.ReadAll(in)
			require.NoError(t, err)
			got = append(got, h.Name+" "+string(b))
		}
		require.Equal(t, "POST /p/api/v1/admin/tsdb/import", r.Method+" "+r.URL.Path)
		w.WriteHeader(status)
		_, _ = io.WriteString(w, response)
	}))
	defer s.Close()
	var help bytes.Buffer
	require.Zero(t, run(t.Context(), []string{"import", "--help"}, &help, &help), help.String())
	call := func(dir string) (string, int) {
		var out bytes.Buffer
		code := run(t.Context(), []string{"import", "--url=" + s.URL + "/p", dir}, &out, &out)
		return out.String(), code
	}
	out, code := call(dir)
	require.Zero(t, code, out)
	require.Contains(t, out, "warning: block X: beware\n")
	require.Contains(t, out, "time range: 1970-01-01T00:00:00Z to 1970-01-01T00:00:01Z, in 1 block\n")
	require.Contains(t, out, "imported at log index 9: 30 samples, of which 4 were already stored")
	var want []string
	for _, name := range []string{"/meta.json", "/index", "/tombstones", "/chunks/000001"} {
		want = append(want, older+name+" "+older+name)
	}
	for _, name := range []string{"/meta.json", "/index", "/chunks/000001", "/chunks/000002"} {
		want = append(want, newer+name+" "+newer+name)
	}
	require.Equal(t, want, got, "only block files are sent, oldest block first")

	out, code = call(filepath.Join(dir, older))
	require.Zero(t, code, out)
	require.Len(t, got, 4, "one block")
	require.Contains(t, got[0], "meta.json ")

	status, response = 400, `{"status":"error","errorType":"bad_data","error":"import refused: x"}`
	out, code = call(dir)
	require.Equal(t, 1, code)
	require.Contains(t, out, "import refused: x")
	out, code = call(filepath.Join(dir, "notes"))
	require.Equal(t, 1, code)
	require.Contains(t, out, "no blocks in")
	_, code = call(filepath.Join(dir, "nowhere"))
	require.Equal(t, 2, code)
}
