// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package thanos

import (
	"net/url"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	v1 "github.com/prometheus/prometheus/web/api/v1"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/deucaliondb/deucalion/api/sidecarpb"
)

// Rules sends the rule groups with their alerts. It leaves label matchers to Thanos Query, which
// applies them to the external labels too.
func (s *server) Rules(r *sidecarpb.RulesRequest, out sidecarpb.Rules_RulesServer) error {
	c := call[sidecarpb.RulesResponse]{
		out:     out, // The list is never partial, so a warning is no reason to abort.
		warning: func(text string) *sidecarpb.RulesResponse { return &sidecarpb.RulesResponse{Warning: text} },
	}
	params := url.Values{"rule_name[]": r.GetNames(), "rule_group[]": r.GetGroups(), "file[]": r.GetFiles()}
	if r.GetType() != sidecarpb.RulesRequest_ALL {
		params.Set("type", strings.ToLower(r.GetType().String()))
	}
	return c.get(s.api, "/api/v1/rules", params, func() {
		external := s.externalLabels()
		c.eachField(func(name string) {
			if name != "groups" {
				c.skip()
				return
			}
			c.eachElement(func() {
				var group ruleGroup
				c.read(&group)
				if c.ok() { // A group that was cut off can have nil alerts.
					c.send(&sidecarpb.RulesResponse{Group: group.convert(external)})
				}
			})
		})
	})
}

// ruleGroup is a group of /api/v1/rules.
type ruleGroup struct {
	v1.RuleGroup
	Rules []v1.AlertingRule `json:"rules"` // A recording rule has a subset of the fields.
}

func (g *ruleGroup) convert(external labels.Labels) *sidecarpb.RuleGroup {
	group := &sidecarpb.RuleGroup{
		Name: g.Name, File: g.File, IntervalSeconds: g.Interval, Limit: int64(g.Limit),
		EvaluationSeconds: g.EvaluationTime, LastEvaluation: timestamppb.New(g.LastEvaluation),
		PartialResponse: sidecarpb.PartialResponse_ABORT, // A sidecar reports this for every group.
	}
	for i := range g.Rules {
		group.Rules = append(group.Rules, convertRule(&g.Rules[i], external))
	}
	return group
}

// convertRule adds the external labels to the rule but, like a sidecar, not to its alerts.
func convertRule(r *v1.AlertingRule, external labels.Labels) *sidecarpb.Rule {
	if r.Type == "recording" {
		return &sidecarpb.Rule{Recording: &sidecarpb.RecordingRule{
			Name: r.Name, Query: r.Query, Labels: encodeWithExternal(r.Labels, external),
			Health: string(r.Health), LastError: r.LastError,
			EvaluationSeconds: r.EvaluationTime, LastEvaluation: timestamppb.New(r.LastEvaluation),
		}}
	}
	rule := &sidecarpb.AlertingRule{
		Name: r.Name, Query: r.Query, Labels: encodeWithExternal(r.Labels, external),
		Health: string(r.Health), LastError: r.LastError,
		EvaluationSeconds: r.EvaluationTime, LastEvaluation: timestamppb.New(r.LastEvaluation),
		State: alertState(r.State), Annotations: encodeLabels(r.Annotations),
		ForSeconds: r.Duration, KeepFiringForSeconds: r.KeepFiringFor,
	}
	for _, a := range r.Alerts {
		alert := &sidecarpb.Alert{
			Labels: encodeLabels(a.Labels), Annotations: encodeLabels(a.Annotations), State: alertState(a.State), Value: a.Value,
		}
		if a.ActiveAt != nil {
			alert.ActiveAt = timestamppb.New(*a.ActiveAt)
		}
		rule.Alerts = append(rule.Alerts, alert)
	}
	return &sidecarpb.Rule{Alerting: rule}
}

func alertState(name string) sidecarpb.Alert_State {
	return sidecarpb.Alert_State(sidecarpb.Alert_State_value[strings.ToUpper(name)])
}
