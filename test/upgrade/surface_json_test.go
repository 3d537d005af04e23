// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v2"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// This file collects the JSON fields that running nodes return. surface_declared_test.go adds the
// fields that appear only in rare states.

// blockID matches a key that is the ID of a block, which differs in every run.
var blockID = regexp.MustCompile(`^[0-9A-Z]{26}$`)

// jsonFields returns the path and the type of each value in the documents, such as
// ".data.nodes[].id string". A null has no type and is left out.
func jsonFields(t *testing.T, documents ...[]byte) []string {
	t.Helper()
	found := map[string]bool{}
	var walk func(path string, value any)
	walk = func(path string, value any) {
		switch value := value.(type) {
		case map[string]any:
			found[path+" object"] = true
			for name, field := range value {
				walk(path+"."+blockID.ReplaceAllString(name, "*"), field)
			}
		case []any:
			found[path+" array"] = true
			for _, element := range value {
				walk(path+"[]", element)
			}
		case float64:
			found[path+" number"] = true
		case string, bool:
			found[fmt.Sprintf("%s %T", path, value)] = true
		}
	}
	for _, document := range documents {
		var value any
		require.NoError(t, json.Unmarshal(document, &value), "%s", document)
		walk("", value)
	}
	delete(found, " object")
	return slices.Sorted(maps.Keys(found))
}

// responseFields returns the fields of the responses to read requests, errors included.
func responseFields(t *testing.T, c *client.Client) map[string][]string {
	t.Helper()
	out := map[string][]string{}
	for _, request := range []string{
		"alertmanagers", "alerts", "cluster", "features", "format_query?query=up", "label/job/values",
		"labels", "metadata", "parse_query?query=up", "query?query=up", "query?query=up[1m]",
		"query?query=)", "query_range?query=vector(1)&start=0&end=1&step=1", "rules", "scrape_pools",
		"scrape_pools/config?scrapePool=s", "series?match[]=up", "status/buildinfo", "status/config",
		"status/runtimeinfo", "status/tsdb", "status/tsdb/blocks", "status/walreplay", "targets",
		"targets/metadata", "admin/tsdb/partitions",
	} {
		resp, err := c.Do(t.Context(), http.MethodGet, "/api/v1/"+request, nil, nil)
		require.NoError(t, err, request)
		out["GET /"+request] = jsonFields(t, resp.Body)
	}
	return out
}

// clusterSchemaFields returns the fields in the OpenAPI schema of /api/v1/cluster. It covers the node
// attributes whose Go types are unexported, and the tests of package api keep it equal to those types.
func clusterSchemaFields(t *testing.T, c *client.Client) (fields []string) {
	t.Helper()
	resp, err := c.Get(t.Context(), "/api/v1/openapi.yaml", nil)
	require.NoError(t, err)
	var node any
	require.NoError(t, yaml.Unmarshal(resp.Body, &node))
	for _, key := range []string{"paths", "/cluster", "get", "responses", "200", "content", "application/json", "schema"} {
		require.Contains(t, node, key)
		node = node.(map[any]any)[key]
	}
	var walk func(path string, node any)
	walk = func(path string, node any) {
		schema, ok := node.(map[any]any)
		if !ok {
			return
		}
		fields = append(fields, fmt.Sprint(path, " ", schema["type"]))
		properties, _ := schema["properties"].(map[any]any)
		for name, property := range properties {
			walk(fmt.Sprint(path, ".", name), property)
		}
		walk(path+"[]", schema["items"])
		walk(path+".*", schema["additionalProperties"])
	}
	walk("", node)
	slices.Sort(fields)
	return fields
}

// adminFields returns the fields of the responses to admin calls, and of the backup manifest.
func adminFields(t *testing.T, c *client.Client) map[string][]string {
	t.Helper()
	harness.Await(t, deadline, "a scraped sample", func(ctx context.Context) error {
		var series []json.RawMessage
		if err := c.Data(ctx, "/api/v1/series", url.Values{"match[]": {"scraped"}}, &series); err != nil || len(series) > 0 {
			return err
		}
		return errors.New("no series yet")
	})
	out := map[string][]string{}
	for _, path := range []string{"/admin/tsdb/snapshot", "/admin/cluster/digest"} {
		resp, err := c.Post(t.Context(), "/api/v1"+path, nil)
		require.NoError(t, err)
		out["POST "+path] = jsonFields(t, resp.Body)
	}

	dir := t.TempDir()
	runCommand(t, "backup", "--url="+c.URL, "--to="+dir)
	var manifests [][]byte
	require.NoError(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".json") || entry.Name() == "meta.json" {
			return err
		}
		b, err := os.ReadFile(path)
		manifests = append(manifests, b)
		return err
	}))
	out["backup manifest"] = jsonFields(t, manifests...)
	return out
}

// membershipFields returns the fields of the responses to the admin calls that need several nodes.
func membershipFields(t *testing.T) map[string][]string {
	t.Helper()
	c := harness.Clients(t, harness.New(t).Nodes)[0]
	out := map[string][]string{}
	for _, call := range []struct {
		path   string
		params url.Values
	}{
		{"/admin/cluster/transfer_leader", nil},
		{"/admin/cluster/remove_peer", url.Values{"id": {"n3"}}},
	} {
		// A new cluster rejects these calls until all nodes are voters.
		harness.Await(t, deadline, call.path, func(ctx context.Context) error {
			resp, err := c.Post(ctx, "/api/v1"+call.path, call.params)
			if err == nil {
				out["POST "+call.path] = jsonFields(t, resp.Body)
			}
			return err
		})
	}
	return out
}
