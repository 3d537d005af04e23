// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sort"
	"strings"
)

// shape returns the structure of a JSON value as a set of paths and types, without the values. The
// elements of an array are merged. In objects whose keys are data, such as label sets and metric
// names, every key is replaced by "*".
func shape(raw []byte, path string) (map[string]bool, error) {
	var v any
	if err := json.Unmarshal(raw, &v); err != nil {
		return nil, fmt.Errorf("%w: %.200s", err, raw)
	}
	out := map[string]bool{}
	describe(v, "", path, out)
	return out, nil
}

// shapeOfLines returns the merged shape of newline-delimited JSON values.
func shapeOfLines(raw []byte, path string) (map[string]bool, error) {
	out := map[string]bool{}
	for line := range strings.Lines(string(raw)) {
		of, err := shape([]byte(line), path)
		if err != nil {
			return nil, err
		}
		maps.Copy(out, of)
	}
	return out, nil
}

// dataKeys are the names of the fields that hold objects whose keys are data.
var dataKeys = []string{"labels", "discoveredLabels", "metric", "alertLabels", "annotations", "seriesLabels", "target"}

func describe(v any, at, path string, out map[string]bool) {
	switch v := v.(type) {
	case map[string]any:
		open := slices.ContainsFunc(dataKeys, func(k string) bool { return strings.HasSuffix(at, "."+k) }) ||
			at == ".data" && (strings.HasPrefix(path, "/api/v1/metadata") || strings.HasPrefix(path, "/api/v1/status/flags")) ||
			at == ".data[]" && strings.HasPrefix(path, "/api/v1/series") ||
			strings.HasSuffix(at, ".droppedTargetCounts")
		out[at+" object"] = true
		for k, x := range v {
			if open {
				k = "*"
			}
			describe(x, at+"."+k, path, out)
		}
	case []any:
		out[at+" array"] = true
		for _, x := range v {
			describe(x, at+"[]", path, out)
		}
	case string:
		out[at+" string"] = true
	case float64:
		out[at+" number"] = true
	case bool:
		out[at+" bool"] = true
	case nil:
		out[at+" null"] = true
	}
}

// minus returns the sorted keys of a that are not in b.
func minus(a, b map[string]bool) []string {
	missing := slices.DeleteFunc(slices.Collect(maps.Keys(a)), func(k string) bool { return b[k] })
	sort.Strings(missing)
	return missing
}
