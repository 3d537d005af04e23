// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMetadata(t *testing.T) {
	i := newInstance(t, nil)
	for _, name := range []string{"a", "b", "c"} {
		i.write(t, name, 1)
	}
	const entry = `[{"type":"gauge","help":"help of %s","unit":""}]`
	all := fmt.Sprintf(`{"a":`+entry+`,"b":`+entry+`,"c":`+entry+`}`, "a", "b", "c")
	one := fmt.Sprintf(`{"a":`+entry+`}`, "a")
	for params, want := range map[string]string{
		"":                    all,
		"?limit=-1":           all,
		"?limit=1":            one,
		"?limit=0":            `{}`,
		"?metric=a":           one,
		"?metric=x":           `{}`,
		"?limit_per_metric=1": all,
	} {
		a := i.get("/api/v1/metadata" + params)
		require.Equal(t, 200, a.code)
		require.JSONEq(t, `{"status":"success","data":`+want+`}`, a.text, params)
	}
	for _, limit := range []string{"limit", "limit_per_metric"} {
		a := i.get("/api/v1/metadata?" + limit + "=x")
		require.Equal(t, 400, a.code)
		require.Equal(t, "bad_data", a.json(t)["errorType"])
		require.Equal(t, limit+" must be a number", a.json(t)["error"])
	}
}
