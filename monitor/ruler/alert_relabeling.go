// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/config"

	"github.com/deucaliondb/deucalion/internal/drift"
	"github.com/deucaliondb/deucalion/internal/health"
)

// hashAlertRelabeling returns a hash of the distinct sequences of alert_relabel_configs that apply
// to the Alertmanagers of c. It returns "" if c has no Alertmanagers, because such a leader sends
// alerts through its peers, which apply their own rules.
//
// The hash is separate from that of the rules, so that nodes which each add a label of their own to
// alerts still have a majority for their rules.
func hashAlertRelabeling(c config.AlertingConfig) string {
	var hashes []string
	for _, am := range c.AlertmanagerConfigs {
		hashes = append(hashes, drift.HashRelabeling(slices.Concat(c.AlertRelabelConfigs, am.AlertRelabelConfigs)))
	}
	if len(hashes) == 0 {
		return ""
	}
	slices.Sort(hashes)
	sum := sha256.Sum256(fmt.Append(nil, slices.Compact(hashes)))
	return fmt.Sprintf("%x", sum[:8])
}

// checkRules is the health check that compares the rules and the alert relabeling with the
// majority's.
func (r *Ruler) checkRules() health.Result {
	rules, relabeling := r.votes.count(), r.relabelVotes.count()
	result := rules.health()
	if relabeling.outvoted() && !rules.outvoted() {
		result = health.Degradedf("its alert_relabel_configs differ from those of the majority; " +
			"check the alerting section of its configuration file and reload it")
	}
	result.Version = rules.own + relabeling.own
	return result
}
