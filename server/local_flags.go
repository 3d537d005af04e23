// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"strconv"

	"github.com/prometheus/common/model"
)

// localFlags returns the flags that each node applies on its own, but that decide the results of
// queries and rules, or when alerting continues without a quorum. It omits the flags that only size a
// node, such as --query.max-concurrency, because the machines may differ.
func localFlags(cfg *Config) map[string]string {
	engine := &cfg.Query.Engine
	return map[string]string{
		"cluster.island-after": model.Duration(cfg.Cluster.IslandAfter).String(),
		"query.lookback-delta": model.Duration(engine.LookbackDelta).String(),
		"query.max-samples":    strconv.Itoa(engine.MaxSamples),
		"query.timeout":        model.Duration(engine.Timeout).String(),
	}
}
