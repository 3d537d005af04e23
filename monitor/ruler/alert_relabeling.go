// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/config"

	"github.com/deucaliondb/deucalion/internal/config/rollout"
)

// hashAlertRelabeling returns a hash of the distinct sequences of alert_relabel_configs that apply
// to the Alertmanagers of c. It returns rollout.Abstain if c has no Alertmanagers, because such a leader sends
// alerts through its peers, which apply their own rules.
//
// The hash is separate from that of the rules, so that nodes which each add a label of their own to
// alerts still have a majority for their rules.
func hashAlertRelabeling(c config.AlertingConfig) string {
	var hashes []string
	for _, am := range c.AlertmanagerConfigs {
		hashes = append(hashes, rollout.HashRelabeling(slices.Concat(c.AlertRelabelConfigs, am.AlertRelabelConfigs)))
	}
	if len(hashes) == 0 {
		return rollout.Abstain
	}
	slices.Sort(hashes)
	sum := sha256.Sum256(fmt.Append(nil, slices.Compact(hashes)))
	return fmt.Sprintf("%x", sum[:8])
}
