// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"

	promgate "github.com/prometheus/prometheus/util/gate"
	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/readgate"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

// maxRuleChangeBytes limits the JSON of a change. It leaves space for the largest set of groups,
// and for deleting as many others.
const maxRuleChangeBytes = rulestore.MaxTotalBytes + 4<<20

// maxRuleParsers limits the requests whose rule groups are parsed at once.
const maxRuleParsers = 4

// RuleGroupOptions configures the rules API, which changes the rule groups in the replicated state.
type RuleGroupOptions struct {
	// Enable enables the rules API. Backups and restores include the groups regardless.
	Enable bool
	// Store changes the groups.
	Store *rulestore.Store
	// Files returns the groups of this node's rule files that an ID selects.
	Files func(rulestore.ID) []rulestore.Group
}

// The status is not 404, which mimirtool takes for an empty list or a completed deletion.
var errRulesAPIDisabled = httpapi.Error{
	Err:  errors.New("the rules API is disabled on this node; start it with --web.enable-rules-api"),
	Code: http.StatusNotImplemented,
}

// ruleGroups serves the stored rule groups under /api/v1. rulerConfig serves them to Mimir's
// clients.
type ruleGroups struct {
	opts    RuleGroupOptions
	id      string
	fsm     *fsm.FSM
	leader  leaderClient
	gate    *readgate.Gate
	island  func() string // see StatusOptions.Island
	site    *SiteOptions
	parsers *promgate.Gate // limits concurrent parsing of rule groups, which uses memory
}

// serveJSON returns a handler that runs call if the rules API is enabled.
func (a *ruleGroups) serveJSON(call func(http.ResponseWriter, *http.Request) (any, error)) http.HandlerFunc {
	return a.site.withCORSAndCompression(a.gate.WhenReady(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(httpapi.HeaderNode, a.id)
		if !a.opts.Enable {
			httpapi.RespondError(w, errRulesAPIDisabled)
			return
		}
		data, err := call(w, r)
		if err != nil {
			httpapi.RespondError(w, classifyRuleError(err))
			return
		}
		httpapi.Respond(w, data)
	}))
}

func classifyRuleError(err error) error {
	if errors.Is(err, rulestore.ErrInvalid) {
		return httpapi.BadData(err)
	}
	return err
}

// awaitGroups waits until this node can serve a read of the stored groups. The read is linearizable
// unless r names another level, because clients read a group, edit it and write it back through a
// load balancer. The exception is Grafana in island mode, because it shows no alert unless it can
// read the groups.
func (a *ruleGroups) awaitGroups(r *http.Request) error {
	level, minIndex, err := a.gate.ParseConsistency(r)
	if err != nil {
		return httpapi.BadData(err)
	}
	if readgate.RequestedLevel(r) == "" {
		level = readgate.Linearizable
		if isGrafana(r) && a.isAlone() {
			level = readgate.Local
		}
	}
	ctx, cancel := context.WithTimeout(r.Context(), rulestore.Timeout)
	defer cancel()
	return a.gate.AwaitConsistency(ctx, level, minIndex)
}

// isAlone reports whether this node serves its own state for lack of a quorum.
func (a *ruleGroups) isAlone() bool { return a.island() != "" || a.gate.IsLastPod() }

// list returns all stored groups.
func (a *ruleGroups) list(_ http.ResponseWriter, r *http.Request) (any, error) {
	if err := a.awaitGroups(r); err != nil {
		return nil, err
	}
	return rulestore.List(a.fsm, "")
}

// change sets and deletes any number of groups atomically.
func (a *ruleGroups) change(w http.ResponseWriter, r *http.Request) (any, error) {
	c, err := a.decodeChange(w, r)
	if err != nil {
		return nil, err
	}
	return nil, a.opts.Store.Apply(r.Context(), c)
}

// serveRestore serves /admin/rule_groups/restore.
func (a *ruleGroups) serveRestore(w http.ResponseWriter, r *http.Request) {
	if err := a.restore(w, r); err != nil {
		httpapi.RespondError(w, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// restore adds the groups of a backup, except for those that already exist.
func (a *ruleGroups) restore(w http.ResponseWriter, r *http.Request) error {
	c, err := a.decodeChange(w, r)
	if err != nil {
		return err
	}
	if len(c.Delete) > 0 {
		return httpapi.BadData(errors.New("a restore cannot delete rule groups"))
	}
	return classifyRuleError(a.opts.Store.Add(r.Context(), c.Set))
}

// decodeChange reads and decodes a change. It takes its turn first, because the body can be large.
func (a *ruleGroups) decodeChange(w http.ResponseWriter, r *http.Request) (c rulestore.Change, _ error) {
	if err := a.awaitParser(r.Context()); err != nil {
		return c, err
	}
	defer a.parsers.Done()
	body, err := httpapi.ReadBody(w, r, maxRuleChangeBytes)
	if err != nil {
		return c, err
	}
	if c, err = rulestore.DecodeChange(bytes.NewReader(body)); err != nil {
		return c, httpapi.BadData(fmt.Errorf("invalid change of rule groups: %w", err))
	}
	return c, nil
}

// awaitParser waits for a place in parsers. Unless it fails, the caller must release it.
func (a *ruleGroups) awaitParser(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, rulestore.Timeout)
	defer cancel()
	if err := a.parsers.Start(ctx); err != nil {
		return fmt.Errorf("too many rule groups are being received by this node: %w", err)
	}
	return nil
}

// sources lists the stored groups of the node that evaluates rules. All other groups in
// /api/v1/rules come from rule files.
func (a *ruleGroups) sources(w http.ResponseWriter, r *http.Request) {
	stored := append([]rulestore.Status{}, rulesFor(r.Context()).StoredGroups()...)
	httpapi.Respond(w, map[string]any{"stored": stored})
}

// buildInfoWithFeatures serves /api/v1/status/buildinfo while the rules API is enabled. Grafana
// offers its rule editor only if it finds this feature, whose value must be a string.
func (a *API) buildInfoWithFeatures(w http.ResponseWriter, _ *http.Request) {
	httpapi.Respond(w, struct {
		*v1.PrometheusVersion
		Features map[string]string `json:"features"`
	}{a.cfg.Status.BuildInfo, map[string]string{"ruler_config_api": "true"}})
}
