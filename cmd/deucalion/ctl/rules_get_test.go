// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func TestRulesGetSelectsGroups(t *testing.T) {
	const response = `{"data":[{"namespace":"a","name":"x"},{"namespace":"a","name":"y"},{"namespace":"b","name":"z"}]}`
	for args, want := range map[string]string{
		"":                      "---\nnamespace: \"b\"",
		"a y":                   "groups:\n- name: \"y\"",
		"--namespace=b -o json": "[\n  {\n    \"namespace\": \"b\"",
		"c":                     `no stored namespace "c"`,
		"a z":                   `no stored group "z" in namespace "a"`,
	} {
		_, out, code := runWithResponse(t, http.StatusOK, response, strings.Fields("rules get "+args)...)
		require.Contains(t, out, want)
		require.Equal(t, strings.HasPrefix(want, "no stored"), code != cli.ExitOK, args)
	}
}
