// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package targets

import (
	"encoding/json"
	"net/http"
	"net/url"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/internal/redact"
)

const unknownSecretsWarning = "some labels are redacted and this node has not discovered the target, so rules on these labels may show a wrong result"

// relabelSteps applies the rules of the first node that has the scrape pool. A client knows only the
// redacted labels of a target, so the rules run on those of the discovered target that looks the same.
func (h *Handler) relabelSteps(r *http.Request) (data any, warnings []string, err error) {
	pool := r.FormValue("scrapePool")
	var given labels.Labels
	forwarded := r.Clone(r.Context())
	// Only the rules are needed from the nodes, and labels can exceed the header limit of a peer.
	// Invalid labels stay in the request, so that the error is that of Prometheus.
	invalid := json.Unmarshal([]byte(r.FormValue("labels")), &given)
	if invalid == nil {
		forwarded.URL.RawQuery = url.Values{"scrapePool": {pool}, "labels": {"{}"}}.Encode()
	}
	// One node's rules are the whole answer, so the failure of another node deserves no warning.
	nodes, _, err := collect(h, forwarded, newDecoded[v1.RelabelStepsResponse])
	if err != nil {
		return nil, nil, err
	}
	if invalid != nil {
		return nil, nil, httpapi.BadData(invalid)
	}
	scheme := model.UTF8Validation
	if cfg, err := h.cfg.Scraping.ScrapePoolConfig(pool); err == nil {
		scheme = cfg.MetricNameValidationScheme
	}
	var rules []*relabel.Config
	for _, step := range nodes[0].Data.Steps {
		step.Rule.NameValidationScheme = scheme // JSON omits it.
		rules = append(rules, step.Rule)
	}

	actual := given
	if redact.HasMask(given) {
		candidates := h.targetsRedactedAs(pool, given)
		if len(candidates) == 0 {
			warnings = append(warnings, unknownSecretsWarning)
		} else {
			actual = preferResult(candidates, rules, r.FormValue("state") != "dropped")
		}
	}
	return v1.RelabelStepsResponse{Steps: redactedSteps(actual, rules)}, warnings, nil
}

// targetsRedactedAs returns the discovered labels of the targets for which the API lists shown.
func (h *Handler) targetsRedactedAs(pool string, shown labels.Labels) (found []labels.Labels) {
	for actual := range h.cfg.Scraper.DiscoveredLabels(pool) {
		if redact.IsRedactionOf(shown, actual) {
			found = append(found, actual)
		}
	}
	return found
}

// preferResult chooses among targets that differ only in secrets: the first that the rules keep, or
// the first that they drop.
func preferResult(targets []labels.Labels, rules []*relabel.Config, keep bool) labels.Labels {
	i := slices.IndexFunc(targets, func(t labels.Labels) bool { return relabel.ProcessBuilder(labels.NewBuilder(t), rules...) == keep })
	return targets[max(i, 0)]
}

// redactedSteps returns the result of each rule, as Prometheus does, but without secrets.
func redactedSteps(actual labels.Labels, rules []*relabel.Config) []v1.RelabelStep {
	steps := make([]v1.RelabelStep, len(rules))
	target, keep := redact.NewTarget(actual), true
	for i, rule := range rules {
		keep = keep && target.Relabel(rule)
		steps[i] = v1.RelabelStep{Rule: redact.Rule(rule), Output: labels.EmptyLabels(), Keep: keep}
		if keep {
			steps[i].Output = target.Shown()
		}
	}
	return steps
}
