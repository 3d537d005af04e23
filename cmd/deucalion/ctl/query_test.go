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
)

func TestQueryOutput(t *testing.T) {
	const (
		vector = `"resultType":"vector","result":[
			{"metric":{"__name__":"a.b","value":"=1+1","zip":"007"},"value":[1.5,"+Inf"]},
			{"metric":{"__name__":"c","zip":"x;=A1\n\u001b"},"value":[1.5,"25273532416"]}]`
		matrix = `"resultType":"matrix","result":[{"metric":{"job":"200"},"values":[[2,"-1"]],
			"histograms":[[1,{"count":"3","sum":"4.5","buckets":[[0,"10","+Inf","1"],[3,"-Inf","10","2"]]}]]}]`
	)
	for _, c := range []struct{ data, output, want string }{
		{vector, "text", "" +
			"SERIES                                     VALUE\n" +
			"{__name__=\"a.b\", value=\"=1+1\", zip=\"007\"}  +Inf\n" +
			"c{zip=\"x;=A1\\n\\x1b\"}                       25273532416\n"},
		{vector, "csv", "__name__,label_value,zip,timestamp,value\n" +
			"a.b,'=1+1,'007,1970-01-01T00:00:01.500Z,+Inf\n" +
			"c,,\"x;=A1\n\x1b\",1970-01-01T00:00:01.500Z,25273532416\n"},
		{matrix, "text", "" +
			"SERIES       TIME                      VALUE\n" +
			"{job=\"200\"}  1970-01-01T00:00:01.000Z  {count:3, sum:4.5, (10,+Inf]:1, [-Inf,10]:2}\n" +
			"{job=\"200\"}  1970-01-01T00:00:02.000Z  -1\n"},
		{matrix, "csv", "job,timestamp,value,count,sum,\"bucket [-Inf,10]\",\"bucket (10,+Inf]\"\n" +
			"200,1970-01-01T00:00:01.000Z,,3,4.5,2,1\n" +
			"200,1970-01-01T00:00:02.000Z,-1,,,,\n"},
		{`"resultType":"scalar","result":[1,"-2"]`, "text", "SERIES  VALUE\n{}      -2\n"},
		{`"resultType":"string","result":[1,"-2"]`, "csv", "timestamp,value\n1970-01-01T00:00:01.000Z,'-2\n"},
		{`"resultType":"vector","result":[]`, "text", "the result is empty\n"},
		{`"resultType":"vector","result":[]`, "json", "{\n  \"resultType\": \"vector\",\n  \"result\": []\n}\n"},
	} {
		_, out, code := runWithResponse(t, http.StatusOK, `{"status":"success","warnings":["w"],"data":{`+c.data+`}}`, "query", "x", "-o", c.output)
		require.Zero(t, code, out)
		require.Equal(t, "warning: w\n"+c.want, out)
	}
}

func TestQueryRefusesFlagsOfBothKinds(t *testing.T) {
	for _, flags := range [][]string{{"--time=1h", "--start=2h"}, {"--end=1h"}, {"--step=1m"}} {
		_, stderr, code := runCLI(t, append([]string{"query", "up"}, flags...)...)
		require.Equal(t, 2, code, stderr)
	}
}

func TestExportWithoutQuorum(t *testing.T) {
	const line = `{"metric":{"__name__":"a"},"values":[1],"timestamps":[1]}` + "\n"
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/stream+json")
		w.Header().Set("X-Deucalion-Warning", "level "+r.FormValue("consistency"))
		_, _ = io.WriteString(w, line+"\n")
	}))
	defer node.Close()
	stdout, stderr, code := runCLI(t, "export", "--match=a", "--consistency=local", "--url="+node.URL)
	require.Zero(t, code, stderr)
	require.Equal(t, line, stdout)
	require.Equal(t, "warning: level local\n", stderr)
}

func TestExportFailsIfItIsCanceled(t *testing.T) {
	const line = `{"metric":{"__name__":"a"},"values":[1],"timestamps":[1]}` + "\n"
	_, out, code := runWithResponse(t, http.StatusOK, line+`{"error":"canceled"}`+"\n", "export", "--match=a")
	require.Equal(t, 1, code)
	unfinished := strings.TrimSuffix(line, "}\n") + "\n"
	require.Equal(t, unfinished+`Error exporting: the output is incomplete: the server has sent {"error":"canceled"}`+"\n", out)
}
