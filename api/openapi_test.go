// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v2"
)

// The OpenAPI document must list Deucalion's paths along with Prometheus's. Every documented path
// must be routed, and every routed path documented.
func TestOpenAPI(t *testing.T) {
	i := newInstance(t, nil)
	var doc struct {
		Paths map[string]map[string]map[string]any `yaml:"paths"`
	}
	require.NoError(t, yaml.Unmarshal([]byte(i.get("/api/v1/openapi.yaml").text), &doc))
	require.Contains(t, doc.Paths, "/format_query")
	for path, methods := range doc.Paths {
		for method, operation := range methods {
			base := "/api/v1"
			if operation["servers"] != nil {
				base = ""
			}
			code := i.do(strings.ToUpper(method), base+path, "").code
			require.NotContains(t, []int{404, 405}, code, "%s %s", method, path)
		}
	}
	prometheusPaths := regexp.MustCompile("^/(read|metadata|status/config|write|otlp/v1/metrics|admin/tsdb/(delete_series|clean_tombstones|snapshot))$")
	for _, file := range []string{"routes.go", "admin/admin.go"} {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		for _, m := range regexp.MustCompile(`handle\("[A-Z ]+", "(/[^"]+)"`).FindAllStringSubmatch(string(text), -1) {
			if !prometheusPaths.MatchString(m[1]) {
				require.Contains(t, doc.Paths, m[1], "describe it in openapi.yaml")
			}
		}
	}
}
