// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/adminpb"
	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

// Remote read and the Store API bypass the PromQL parser, but must also reject long regular
// expressions.
func TestLongRegexpsInRemoteReadAndStoreAPI(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(600 << 20)) // allows 300 KiB
	i := newInstance(t, nil)
	long := strings.Repeat("a.", 200_000)
	a := i.do(http.MethodPost, "/api/v1/read", readRequest(t, 0, 1, nil, &prompb.LabelMatcher{Type: prompb.LabelMatcher_RE, Name: "a", Value: long}))
	require.Equal(t, http.StatusBadRequest, a.code, a.text)
	require.Contains(t, a.text, "too long for the memory of this node")

	conn, _ := i.dial(t, false)
	in, err := storepb.NewStoreClient(conn).Series(t.Context(), &storepb.SeriesRequest{
		MaxTime: math.MaxInt64, Matchers: []*storepb.LabelMatcher{{Type: storepb.LabelMatcher_RE, Name: "a", Value: long}},
	})
	require.NoError(t, err)
	_, err = in.Recv()
	require.Equal(t, codes.InvalidArgument, status.Code(err), err)
}

const expansionError = "they would expand to more than 100 MiB"

// A limit of 400 MiB allows two of these patterns in one request, but not three.
var (
	mediumPattern  = strings.Repeat("a{1000}", 100)
	mediumSelector = `{a=~"` + mediumPattern + `"}`
	largePattern   = strings.Repeat(mediumPattern, 3)
	largeSelector  = `{a=~"` + largePattern + `"}`
)

func TestExpandingRegexpsInParameters(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(400 << 20))
	consoles := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(consoles, "a.html"), []byte("{{ query .Params.q }}"), 0o644))
	i := newInstance(t, func(c *api.Config) { c.Pages.ConsoleTemplates = consoles })
	selectors := url.Values{"match[]": {mediumSelector, mediumSelector, mediumSelector}}
	query := url.Values{"query": {`label_replace(` + mediumSelector + ` or ` + mediumSelector + `, "a", "", "b", ("` + mediumPattern + `"))`}}
	for path, params := range map[string]url.Values{
		"query": query, "query_range": query, "query_exemplars": query, "format_query": query, "parse_query": query,
		"series": selectors, "labels": selectors, "label/a/values": selectors, "search/metric_names": selectors,
		"rules": selectors, "status/tsdb": selectors, "admin/tsdb/delete_series": selectors,
		"targets/metadata":          {"match_target": {largeSelector}},
		"admin/bucket/adopt":        {"match": {largeSelector}},
		"status/metric_names_stats": {"match_pattern": {largePattern}},
		"status/self_metrics":       {"metric_name_pattern": {largePattern}},
	} {
		requireResponse(t, i.get("/api/v1/"+path+"?"+params.Encode()), 400, "json", expansionError)
		requireResponse(t, i.form(http.MethodPost, "/api/v1/"+path, params.Encode()), 400, "json", expansionError)
	}
	requireResponse(t, i.get("/federate?"+selectors.Encode()), 400, "json", expansionError)
	require.Contains(t, i.get("/consoles/a.html?q="+url.QueryEscape(largeSelector)).text, expansionError)

	policy := "rules: [{match: '" + largeSelector + "', retention: 2d}]"
	requireResponse(t, i.do(http.MethodPost, "/api/v1/admin/retention/preview", policy, "Content-Type", "application/yaml"), 400, "json", expansionError)
	backfill := url.Values{"rules": {"groups: [{name: g, rules: [{record: a, expr: '" + largeSelector + "'}]}]"}, "start": {"1h"}}
	requireResponse(t, i.form(http.MethodPost, "/api/v1/admin/rules/backfill", backfill.Encode()), 400, "json", expansionError)

	require.Equal(t, 200, i.get("/api/v1/query?query="+url.QueryEscape(mediumSelector)).code)
}

func TestExpandingRegexpsInProtobuf(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(400 << 20))
	i := newQueryInstance(t)
	read := &prompb.LabelMatcher{Type: prompb.LabelMatcher_NRE, Name: "a", Value: mediumPattern}
	requireResponse(t, i.do(http.MethodPost, "/api/v1/read", readRequest(t, 0, 1, nil, read, read, read)), 400, "text", expansionError)

	conn, _ := i.dial(t, false)
	store := &storepb.LabelMatcher{Type: storepb.LabelMatcher_RE, Name: "a", Value: mediumPattern}
	_, storeErr := storepb.NewStoreClient(conn).LabelNames(t.Context(), &storepb.LabelNamesRequest{
		Matchers: []*storepb.LabelMatcher{store, store, store},
	})
	_, deleteErr := adminpb.NewAdminClient(conn).DeleteSeries(t.Context(), &adminpb.SeriesDeleteRequest{
		Matchers: []*adminpb.LabelMatcher{{Type: adminpb.LabelMatcher_RE, Name: "a", Value: largePattern}},
	})
	for _, err := range []error{storeErr, deleteErr, i.instant(t.Context(), largeSelector).err} {
		require.Equal(t, codes.InvalidArgument, status.Code(err), err)
		require.ErrorContains(t, err, expansionError)
	}
}

func TestExpandingRegexpsInRuleGroups(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(400 << 20))
	i := newInstance(t, withRulesAPI)
	store := func(name, expr, annotation string) response {
		rule := rulestore.Rule{Alert: "A", Expr: expr, Annotations: map[string]string{"text": annotation}}
		body, err := json.Marshal(map[string]any{"name": name, "rules": []rulestore.Rule{rule}})
		require.NoError(t, err)
		return i.do(http.MethodPost, rulesPath+"/n", string(body))
	}
	for _, annotation := range []string{
		fmt.Sprintf(`it's {{/* " */}} {{ if match %q "a" }}{{ end }}`, largePattern),
		fmt.Sprintf("{{ $p := `%s` }}{{ reReplaceAll $p \"\" \"a\" }}", largePattern),
		fmt.Sprintf("{{ query %q }}", largeSelector),
	} {
		requireResponse(t, store("a", "up", annotation), 400, "text", expansionError)
	}
	requireResponse(t, store("a", largeSelector, ""), 400, "text", expansionError)

	// The limit also applies to all groups together.
	require.Equal(t, 202, store("a", mediumSelector, "").code)
	require.Equal(t, 202, store("b", mediumSelector, "").code)
	requireResponse(t, store("c", mediumSelector, ""), 400, "text", "together with the stored groups")

	// Groups beyond a lower limit stay, and block no change that adds little.
	debug.SetMemoryLimit(200 << 20)
	require.Equal(t, 202, store("c", `{a=~"[a-z]{5}"}`, "").code)
	require.Equal(t, 202, store("a", mediumSelector, "edited").code)
}
