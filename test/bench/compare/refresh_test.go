// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"strings"
	"testing"
	"time"
)

// A repeated graph would be a free hit in the result cache.
func TestRefreshRequestsAreDistinct(t *testing.T) {
	seen := map[string]bool{}
	for _, g := range dashboardPanels {
		for _, r := range g.requests(time.Unix(1e9, 0)) {
			if seen[r.params.Encode()] && !r.isVariable() {
				t.Errorf("%s repeats %v", g.name, r.params)
			}
			seen[r.params.Encode()] = true
		}
	}
}

func TestEquivalentResults(t *testing.T) {
	const a, b = `{"metric":{"pod":"a"},"values":[[60,"0.3"]]}`, `{"metric":{"pod":"b"},"value":[90,"7"]}`
	const stock = `{"data":{"result":[` + a + "," + b + `]}}`
	for _, c := range []struct {
		from, to string
		want     bool
	}{
		{a + "," + b, b + "," + a, true},
		{"0.3", "0.30000000000000004", true},
		{"0.3", "0.3000001", false},
		{"0.3", "NaN", false},
		{"7", "8", false},
		{"60", "61", false},
		{`"values"`, `"histograms":[[30,{"count":"1"}]],"values"`, false},
		{`"b"`, `"c"`, false},
		{"," + b, "", false},
		{`"data"`, `"warnings":["w"],"data"`, false},
	} {
		ours := strings.Replace(stock, c.from, c.to, 1)
		if got := equivalentResults([]byte(ours), []byte(stock)); got != c.want {
			t.Errorf("%s: got %v, want %v", ours, got, c.want)
		}
	}
}
