// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/rollout"
)

// This file makes the rules and the alert relabeling follow the agreed configuration:
//
//   - A node that is reloaded before the majority keeps the agreed settings, except in island mode.
//   - A leader that lacks them evaluates nothing while it waits for a leadership transfer.
//   - A leader deletes the state of rules that it lacks only if the majority has the same rules.

// transferWait is how long a leader without the agreed settings waits for a leadership transfer.
// After that, there is probably no fitter voter, and its own rules are better than none.
const transferWait = 20 * time.Second

var agreedSections = []rollout.Section{rollout.Rules, rollout.AlertRelabeling}

func (c *loadedConfig) hashOf(section rollout.Section) string {
	if section == rollout.Rules {
		return c.hash
	}
	return c.relabelingHash
}

// effectiveConfig returns loaded, except for the parts in which it differs from the agreed
// configuration and running does not. running may be nil.
func effectiveConfig(v *rollout.View, loaded, running *loadedConfig) *loadedConfig {
	keeps := func(s rollout.Section) bool {
		return running != nil && !v.Allows(s, rollout.Whole, loaded.hashOf(s)) && running.hashOf(s) == v.Agreed[s][rollout.Whole]
	}
	out := *loaded
	out.loaded = loaded
	if keeps(rollout.Rules) {
		out.ruleSet = running.ruleSet
	}
	if keeps(rollout.AlertRelabeling) {
		conf := *loaded.conf
		conf.AlertingConfig = running.conf.AlertingConfig
		out.conf, out.relabelingHash = &conf, running.relabelingHash
	}
	return &out
}

// activate puts the effective configuration for loaded into effect. r.applyMu must be held.
func (r *Ruler) activate(loaded *loadedConfig) error {
	cfg := effectiveConfig(r.agreement.Binding(), loaded, r.config.Load())
	if t := r.current.Load(); t != nil {
		if err := r.applyToTerm(t, cfg); err != nil {
			// Make discovery resend the Alertmanagers to the notifier.
			return errors.Join(err, r.discovery.applyConfig(r.config.Load().conf))
		}
	}
	// Reload discovery after the notifier. Otherwise the old configuration of the notifier could
	// consume the update, and static Alertmanagers are not discovered a second time.
	if err := r.discovery.applyConfig(cfg.conf); err != nil {
		return fmt.Errorf("alertmanager discovery: %w", err)
	}
	r.config.Store(cfg)
	r.stored.report(cfg)
	defer r.agreement.Hold()()
	for _, section := range agreedSections {
		var kept rollout.Hashes
		if hash := cfg.hashOf(section); hash != loaded.hashOf(section) {
			kept = rollout.Hashes{rollout.Whole: hash}
			r.logger.Info("Keeping the previous settings until a majority of the voters has loaded the new ones",
				"section", section, "previous", hash, "new", loaded.hashOf(section))
		}
		r.agreement.Keep(section, kept)
		r.agreement.Set(section, rollout.Hashes{rollout.Whole: loaded.hashOf(section)})
	}
	return nil
}

// applyToTerm applies cfg to the running term, or asks for a new term. r.applyMu must be held.
func (r *Ruler) applyToTerm(t *term, cfg *loadedConfig) error {
	running := t.config.Load().ruleSet
	mayInherit := running.hash != cfg.hash && !t.IslandMode && t.hasForeignAlerts()
	if !mayInherit && !movesGroup(running, cfg.ruleSet) {
		return t.apply(cfg)
	}
	// The new rules may include rules that another leader has evaluated, or that had another path.
	// Only the start of a term restores their alerts.
	deferred := *cfg
	deferred.ruleSet = running
	defer t.requestRestart()
	return t.apply(&deferred)
}

// releaseKept applies the node's own settings in place of kept ones once the cluster has moved on.
func (r *Ruler) releaseKept() error {
	r.applyMu.Lock()
	defer r.applyMu.Unlock()
	running := r.config.Load()
	if running == nil {
		return nil
	}
	next := effectiveConfig(r.agreement.Binding(), running.loaded, running)
	if next.hash == running.hash && next.relabelingHash == running.relabelingHash {
		return nil
	}
	r.logger.Info("Applying the reloaded rules and alert relabeling", "previous", running.hash, "new", next.hash)
	return r.activate(running.loaded)
}

// lackedSection returns a section whose agreed settings this node lacks and another live node may
// have, or "" if there is none.
func (r *Ruler) lackedSection() rollout.Section {
	r.applyMu.Lock()
	defer r.applyMu.Unlock()
	v, running := r.agreement.View(), r.config.Load()
	cfg := effectiveConfig(v, running.loaded, running)
	for _, section := range agreedSections {
		if !v.Allows(section, rollout.Whole, cfg.hashOf(section)) && len(v.Holders(section, rollout.Whole)) > 0 {
			return section
		}
	}
	return ""
}

// awaitAgreed delays the start of a term while another node is better suited, up to transferWait. It
// reports whether that limit was reached. The slots that are missed meanwhile are evaluated late, by
// this leader or the next.
func (r *Ruler) awaitAgreed(ctx context.Context, o TermOptions) (timedOut bool) {
	timeout := time.After(transferWait)
	for logged := false; ; logged = true {
		changed, section := r.agreement.Changed(), r.lackedSection()
		if section == "" || o.IslandMode {
			return false
		}
		if !logged {
			r.logger.Warn("Delaying rule evaluation for a leadership transfer because this node's rules differ from the majority's",
				"section", section)
		}
		select {
		case <-ctx.Done():
			return false
		case <-changed:
		case <-timeout:
			r.logger.Warn("Evaluating rules that differ from the majority's because no other node has taken over", "section", section)
			return true
		}
	}
}

// checkRules is the health check that compares the rules and the alert relabeling with the agreed
// ones.
func (r *Ruler) checkRules() (result health.Result) {
	v := r.agreement.View()
	rules, want := v.Own()[rollout.Rules][rollout.Whole], v.Agreed[rollout.Rules][rollout.Whole]
	switch {
	case v.Outvoted(rollout.Rules, rollout.Whole):
		result = health.Degradedf("its rules (hash %s) differ from those in effect (hash %s); check its rule files and reload it", rules, want)
	case v.Outvoted(rollout.AlertRelabeling, rollout.Whole):
		result = health.Degradedf("its alert_relabel_configs differ from those in effect; " +
			"check the alerting section of its configuration file and reload it")
	case rules != "" && (rules == want || v.Confirms(rollout.Rules, rollout.Whole, rules)):
		result = health.OK()
	}
	result.CanLead = result.State == health.Degraded && !slices.ContainsFunc(agreedSections, func(s rollout.Section) bool {
		return v.Outvoted(s, rollout.Whole) && v.Members[v.Self].Kept[s][rollout.Whole] != v.Agreed[s][rollout.Whole]
	})
	return result
}

// hasMajorityRules reports whether a majority of the voters has the rules that this term evaluates.
// Otherwise, a rule that the term lacks may still exist on the other nodes.
func (t *term) hasMajorityRules() bool {
	return t.ruler.agreement.View().Confirms(rollout.Rules, rollout.Whole, t.config.Load().hash)
}

// hasForeignAlerts reports whether alerts are stored for a rule that this term does not evaluate.
func (t *term) hasForeignAlerts() bool {
	_, own := t.stateIDs()
	for _, id := range storedAlerts.IDs(t.ruler.opts.State) {
		if !own[id] {
			return true
		}
	}
	return false
}
