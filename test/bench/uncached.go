// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"fmt"
	"maps"
	"net/url"
	"sync/atomic"
)

var requests atomic.Int64

// Uncached returns the parameters of a request that no result cache can answer, so that its latency
// is that of a first evaluation. Deucalion's cache distinguishes comments, and VictoriaMetrics has a
// parameter.
func Uncached(params url.Values) url.Values {
	if params = maps.Clone(params); params.Has("step") {
		params.Set("query", fmt.Sprint(params.Get("query"), " # ", requests.Add(1)))
		params.Set("nocache", "1")
	}
	return params
}
