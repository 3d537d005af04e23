// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"log/slog"
	"net/url"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/promql/parser"
)

// ApplyConfig prepares and applies c, as a reload does.
func (r *Ruler) ApplyConfig(c *config.Config, externalURL *url.URL) error {
	apply, err := r.PrepareConfig(c, externalURL)
	if err != nil {
		return err
	}
	return apply(c)
}

// loadConfig loads the first configuration of a node.
func loadConfig(c *config.Config, external *url.URL, p parser.Parser, logger *slog.Logger) (*loadedConfig, error) {
	return reloadConfig(&ruleSet{}, c, external, p, logger)
}
