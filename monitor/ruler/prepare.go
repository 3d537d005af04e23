// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"net/url"

	"github.com/prometheus/prometheus/config"
)

// PrepareConfig is the first half of ApplyConfig: it reads the rule files and validates c, without
// changing anything. Unlike ApplyConfig, it also rejects a configuration that would stop a stored
// group.
//
// apply is the second half. It takes c, or a copy with other external labels. It may be called
// repeatedly, and always uses the rule files as PrepareConfig has read them.
func (r *Ruler) PrepareConfig(c *config.Config, externalURL *url.URL) (apply func(*config.Config) error, _ error) {
	previous := &ruleSet{}
	if running := r.config.Load(); running != nil {
		previous = &running.loaded.ruleSet
	}
	loaded, err := reloadConfig(previous, c, externalURL, r.opts.Parser, r.logger)
	if err != nil {
		return nil, err
	}
	return func(c *config.Config) error {
		relabeled := *loaded
		relabeled.conf = c
		return r.applyLoaded(&relabeled)
	}, r.stored.checkReload(r.config.Load(), loaded)
}
