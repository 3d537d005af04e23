// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
)

// This file keeps a leader with the wrong rule files from stopping or resolving alerts:
//
//   - A new leader that is outvoted evaluates nothing while it waits for a leadership transfer.
//   - A leader that is reloaded keeps its previous rules until the majority has the new ones.
//   - A leader deletes the state of rules that it lacks only if the majority has the same rules.

const (
	// voteWait is how long a new leader waits for a majority on any rules. It may have started so
	// recently that it has not polled its peers yet.
	voteWait = time.Second
	// transferWait is how long an outvoted leader waits for a leadership transfer. After that, there
	// is probably no fitter voter, and its own rules are better than none.
	transferWait = 20 * time.Second
	// recountInterval is the interval at which a waiting leader counts the votes.
	recountInterval = 50 * time.Millisecond
)

// awaitMajority delays the start of a term until this node's rules are the majority's, up to a
// limit. The slots that are missed meanwhile are evaluated late, by this leader or the next.
func (r *Ruler) awaitMajority(ctx context.Context) {
	if withoutQuorum(ctx) {
		return
	}
	logged := false
	for start := time.Now(); ctx.Err() == nil; cluster.Sleep(ctx, recountInterval) {
		votes, section := r.votes.count(), "rule_files"
		if relabeling := r.relabelVotes.count(); relabeling.outvoted() {
			votes, section = relabeling, "alert_relabel_configs"
		}
		switch waited := time.Since(start); {
		case !votes.outvoted():
			if votes.majority() != "" || waited >= voteWait {
				return
			}
		case waited >= transferWait:
			r.logger.Warn("Evaluating rules that differ from the majority's because no other node has taken over",
				"section", section, "hash", votes.own, "majority", votes.majority())
			return
		case !logged:
			logged = true
			r.logger.Warn("Delaying rule evaluation for a leadership transfer because this node's rules differ from the majority's",
				"section", section, "hash", votes.own, "majority", votes.majority())
		}
	}
}

// applyToTerm applies cfg to the running term, except for rules that have to wait for the majority.
// r.applyMu must be held.
func (r *Ruler) applyToTerm(t *term, cfg *loadedConfig) error {
	running := t.config.Load().ruleSet
	votes := r.votes.countWith(cfg.hash)
	switch {
	case running.hash == cfg.hash, r.opts.Peers == nil, t.islandMode:
		return t.apply(cfg)
	case votes.prefers(running.hash):
		r.logger.Info("Keeping the previous rules until a majority of the voters has loaded the new ones",
			"previous", running.hash, "new", cfg.hash)
	case !t.hasForeignAlerts():
		return t.apply(cfg)
	}
	// applyDeferred applies the rules.
	deferred := *cfg
	deferred.ruleSet = running
	return t.apply(&deferred)
}

// applyDeferred applies the rules that applyToTerm has deferred, once they no longer have to wait.
// It reports whether the term must be restarted to apply them.
func (r *Ruler) applyDeferred(t *term) (restart bool) {
	r.applyMu.Lock()
	defer r.applyMu.Unlock()
	running := t.config.Load().hash
	if running == r.config.hash || r.votes.count().prefers(running) {
		return false
	}
	r.logger.Info("Applying the new rules", "previous", running, "new", r.config.hash)
	// The new rules may include rules that another leader has evaluated. Only the start of a term
	// restores their alerts.
	if t.hasForeignAlerts() {
		return true
	}
	if err := t.apply(r.config); err != nil {
		r.metrics.failures.Inc()
		r.logger.Error("Cannot apply the new rules, restarting rule evaluation", "err", err)
		return true
	}
	return false
}

// hasMajorityRules reports whether a majority of the voters has the rules that this term evaluates.
// Otherwise, a rule that the term lacks may still exist on the other nodes.
func (t *term) hasMajorityRules() bool {
	return t.ruler.opts.Peers == nil || t.ruler.votes.count().confirms(t.config.Load().hash)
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
