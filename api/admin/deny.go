// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/deny"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/query/syntax"
	"github.com/deucaliondb/deucalion/storage/querystats"
)

// denyTimeout limits a change of the deny rules, including the wait for all nodes.
const denyTimeout = 30 * time.Second

// AddedDenyRule is the data of /admin/deny_rules/add.
type AddedDenyRule struct {
	deny.Rule
	// Matches is nil if the rule drops samples.
	Matches *RecentMatches `json:"matches,omitempty"`
}

// addDenyRule adds a rule. It replaces a rule with the same target, so that a retry is harmless.
func (a *API) addDenyRule(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	rule, err := parseDenyRule(r)
	if err != nil {
		return adminResult{}, httpapi.BadData(err)
	}
	if err := a.cfg.Cluster.Ready(); errors.Is(err, cluster.ErrClockOff) { // The expiry would be wrong.
		return adminResult{}, err
	}
	var recent []querystats.Total
	var warnings []string
	if rule.Selector == "" {
		recent, warnings = a.cfg.RecentQueries(r.Context())
	}
	var plan denyPlan
	res, err := a.changeDenyRules(r.Context(), func(current []*deny.Active) (_ kv.Changes, err error) {
		rule.Target, err = a.denyEvidence(recent, current).Resolve(rule.Target)
		if err != nil {
			return kv.Changes{}, httpapi.BadData(err)
		}
		plan, err = a.planDenyRule(rule, current)
		if err == nil && r.FormValue("allow_all") != "true" {
			err = a.doubtDenyRule(rule, plan.compiled)
		}
		return plan.changes, err
	})
	if res.index != 0 {
		a.cfg.Logger.Info("Added deny rule", "id", rule.ID, "selector", rule.Selector, "query", querystats.Shorten(rule.Query),
			"pattern", rule.Pattern, "dashboard", rule.Dashboard, "expires", rule.Expires, "reason", rule.Reason, "by", rule.AddedBy)
	}
	if err != nil {
		return res, err
	}
	added := AddedDenyRule{Rule: rule}
	if rule.Selector == "" {
		added.Matches = matchRecent(plan.compiled, recent)
	}
	res.data = added
	res.warnings = append(res.warnings, warnings...)
	return res, nil
}

func (a *API) denyEvidence(recent []querystats.Total, current []*deny.Active) deny.Evidence {
	e := deny.Evidence{Parse: func(text string) error {
		if err := syntax.CheckExpansion(text); err != nil {
			return err
		}
		_, err := a.cfg.Parser.ParseExpr(text)
		return err
	}}
	for _, q := range recent {
		e.Seen = append(e.Seen, q.Query)
	}
	for _, rule := range current {
		e.Seen = append(e.Seen, rule.Query)
	}
	return e
}

func parseDenyRule(r *http.Request) (deny.Rule, error) {
	if err := rejectDryRun(r.Form); err != nil {
		return deny.Rule{}, errors.New("deny rules have no dry run, so nothing was changed")
	}
	for name, values := range r.Form {
		if len(values) > 1 {
			return deny.Rule{}, fmt.Errorf("parameter %.40q is repeated; add one rule at a time", name)
		}
	}
	lifetime := deny.DefaultDuration
	if r.Form.Has("for") {
		lifetime = httpapi.DurationOrZero(r.FormValue("for"))
	}
	if lifetime < time.Second || lifetime > deny.MaxDuration {
		return deny.Rule{}, fmt.Errorf(`invalid parameter "for": %.40q is not a duration between 1s and %s`,
			r.FormValue("for"), model.Duration(deny.MaxDuration))
	}
	caller, now := web.SenderOf(r), time.Now().UTC().Truncate(time.Millisecond)
	rule := deny.Rule{
		ID: strings.ToLower(rand.Text()[:8]),
		Target: deny.Target{
			Selector: r.FormValue("selector"), Query: r.FormValue("query"), Pattern: r.FormValue("pattern"), Dashboard: r.FormValue("dashboard"),
		},
		Reason: r.FormValue("reason"), AddedBy: cmp.Or(caller.User, caller.ForwardedFor, caller.RemoteAddr),
		Added: now, Expires: now.Add(lifetime),
	}
	return rule, rule.Check()
}

// denyPlan is the addition of a rule.
type denyPlan struct {
	changes  kv.Changes
	compiled deny.Compiled
}

// planDenyRule returns the changes that add rule to the current rules.
func (a *API) planDenyRule(rule deny.Rule, current []*deny.Active) (plan denyPlan, err error) {
	plan.changes = deny.Expired(a.cfg.FSM, rule.Added)
	rules := []deny.Rule{rule}
	for _, other := range current {
		if other.HasTarget(rule.Target) {
			deny.Stored.Delete(&plan.changes, other.ID)
		} else {
			rules = append(rules, other.Rule)
		}
	}
	if err := checkDenyLimits(rules); err != nil {
		return plan, httpapi.BadData(err)
	}
	plan.compiled, err = rule.Compile()
	if err != nil {
		return plan, httpapi.BadData(fmt.Errorf("invalid deny rule: %w", err))
	}
	deny.Stored.Set(&plan.changes, rule.ID, rule)
	return plan, nil
}

// checkDenyLimits returns an error if the rules are too many, or too large to compile.
func checkDenyLimits(rules []deny.Rule) error {
	if len(rules) > deny.MaxRules {
		return fmt.Errorf("there are already %d deny rules, which is the limit; remove one first", deny.MaxRules)
	}
	var expansion syntax.Expansion
	queryBytes := 0
	for _, rule := range rules {
		expansion.AddQuery(rule.Selector)
		expansion.AddPattern(rule.Pattern)
		if rule.Query != "" {
			expression, _ := rule.Expression() // Compile reports the error.
			queryBytes += len(expression)
		}
	}
	if queryBytes > syntax.MaxRegexpLength() {
		return errors.New("the denied queries are together too long for the memory of this node; remove a rule, or use --pattern or --dashboard")
	}
	if err := expansion.Check(); err != nil {
		return fmt.Errorf("the deny rules together: %w", err)
	}
	return nil
}

// doubtDenyRule returns an error if a rule is likely to deny more or less than the user intends.
func (a *API) doubtDenyRule(rule deny.Rule, c deny.Compiled) error {
	var doubt string
	switch {
	case len(a.unstoredLabels().Misleading(c.Matchers)) > 0:
		doubt = strings.Join(a.unstoredLabels().Warnings(rule.Selector, c.Matchers), "; ")
	case c.IsUnspecific() && rule.Pattern != "":
		doubt = "the pattern matches all or nearly all queries"
	case c.IsUnspecific(), c.Matchers != nil && a.cfg.FSM.MatchesAllSeries(c.Matchers):
		doubt = "the selector matches all or nearly all series"
	default:
		return nil
	}
	err := fmt.Errorf("%s; the rule needs a confirmation (--allow-all, or allow_all=true in the API)", doubt)
	return httpapi.Error{Err: err, Code: http.StatusPreconditionRequired, Type: "unconfirmed"}
}

// removeDenyRule removes the rule in the id parameter, and returns it.
func (a *API) removeDenyRule(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
	if len(r.Form["id"]) != 1 {
		return adminResult{}, httpapi.BadData(errors.New("provide one id parameter"))
	}
	id := r.FormValue("id")
	var removed deny.Rule
	res, err := a.changeDenyRules(r.Context(), func(current []*deny.Active) (c kv.Changes, _ error) {
		i := slices.IndexFunc(current, func(rule *deny.Active) bool { return rule.ID == id })
		if i < 0 {
			err := fmt.Errorf(`no deny rule has the ID %.40q; it may have expired, and "deucalion deny list" shows the others`, id)
			return c, httpapi.Error{Err: err, Code: http.StatusNotFound}
		}
		removed = current[i].Rule
		deny.Stored.Delete(&c, id)
		return c, nil
	})
	if res.index != 0 {
		a.cfg.Logger.Info("Removed deny rule", "id", id, "by", web.SenderOf(r).User, "client", r.RemoteAddr)
	}
	res.data = removed
	return res, err
}

// changeDenyRules commits the changes that plan derives from the rules in force, and waits until all
// live nodes enforce the result. A node makes one change at a time, which bounds the list.
func (a *API) changeDenyRules(ctx context.Context, plan func([]*deny.Active) (kv.Changes, error)) (adminResult, error) {
	ctx, cancel := context.WithTimeout(ctx, denyTimeout)
	defer cancel()
	if err := a.denyChanges.Start(ctx); err != nil {
		return adminResult{}, fmt.Errorf("wait for other changes of the deny rules: %w", err)
	}
	defer a.denyChanges.Done()
	if err := a.cfg.Gate.AwaitLatest(ctx); err != nil {
		return adminResult{}, err
	}
	changes, err := plan(a.cfg.FSM.DenyRules().Rules)
	if err != nil {
		return adminResult{}, err
	}
	data, err := fsm.EncodePut(kv.Unfenced, changes)
	if err != nil {
		return adminResult{}, err
	}
	// The entry must not queue behind the flood of samples that it is meant to end.
	res, away, err := a.onAllNodes(ctx, data, entry.Mode{Urgent: true}, "", denyTimeout)
	for _, id := range away {
		res.warnings = append(res.warnings, fmt.Sprintf("node %s is down or lagging, and follows once it has caught up", id))
	}
	return res, err
}
