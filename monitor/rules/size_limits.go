// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
	"github.com/deucaliondb/deucalion/storage"
)

// checkAlertSizes expands the rule's templates for one alert at a time. It fails if an alert is too
// large for Prometheus, or if all alerts together would use too much memory. For example, an
// annotation that lists all failed instances is repeated for each of them.
func (t *term) checkAlertSizes(ctx context.Context, rule alertingRule, result promql.Vector, slot time.Time, cache queryCache) (err error) {
	defer recoverAlert(rule.AlertingRule, &err)
	cfg, total, maxTotal := t.config.Load(), 0, int(min(memory.MaxAlertBytes(), cluster.MaxEntryBytes))
	if rule.size.fits(result, cfg.conf.GlobalConfig.ExternalLabels, maxTotal) {
		return nil
	}
	for _, sample := range result {
		started := false
		query := func(ctx context.Context, text string, at time.Time) (promql.Vector, error) {
			if started {
				return t.cachedQuery(ctx, cache, text, at)
			}
			started = true
			return promql.Vector{sample}, nil
		}
		trial := rules.NewAlertingRule(rule.Name(), rule.Query(), 0, 0, rule.Labels(), rule.Annotations(),
			cfg.conf.GlobalConfig.ExternalLabels, cfg.externalURL.String(), false, slog.New(slog.DiscardHandler))
		if _, err := trial.Eval(ctx, 0, slot, query, cfg.externalURL, 0); err != nil {
			return err
		}
		for _, a := range trial.ActiveAlerts() {
			size := int(a.Labels.ByteSize() + a.Annotations.ByteSize())
			if size > storage.MaxLabelBytes {
				return fmt.Errorf("labels and annotations of alert %q are too long: more than %d bytes", rule.Name(), storage.MaxLabelBytes)
			}
			if total += size; total > maxTotal {
				return fmt.Errorf("labels and annotations of all alerts of rule %q are too long in total: more than %d bytes", rule.Name(), maxTotal)
			}
		}
	}
	return nil
}

// recoverAlert must be deferred. It turns a panic while Prometheus builds an alert into an error.
func recoverAlert(rule *rules.AlertingRule, err *error) {
	cause := recover()
	if cause != nil {
		*err = fmt.Errorf("labels or annotations of alert %q cannot be built: %v", rule.Name(), cause)
	}
}

// checkTemplateSizes fails if a rule's labels and annotations are too long even before expansion.
func checkTemplateSizes(groups *rulefmt.RuleGroups) error {
	return rulestore.CheckTemplateSizes(groups, storage.MaxLabelBytes)
}

// templateSize gives an upper bound on the size of a rule's labels and annotations without
// expanding them.
type templateSize struct {
	simple  bool // Whether the templates only insert labels and the value.
	bytes   int  // Size before expansion.
	actions int
}

// simpleAction matches a template action that inserts a label or the value. Most templates have no
// other actions.
var simpleAction = regexp.MustCompile(`\{\{ *\$(value|(labels|externalLabels)\.\w+)( *\| *humanize\w*)? *\}\}`)

// maxValueBytes is an upper bound on the length of a formatted number or time.
const maxValueBytes = 64

func templateSizeOf(rule *rules.AlertingRule) templateSize {
	x := templateSize{simple: true}
	add := func(l labels.Label) {
		x.simple = x.simple && !strings.Contains(simpleAction.ReplaceAllString(l.Value, ""), "{{")
		x.bytes += len(l.Name) + len(l.Value)
		x.actions += len(simpleAction.FindAllStringIndex(l.Value, -1))
	}
	rule.Labels().Range(add)
	rule.Annotations().Range(add)
	return x
}

// fits reports whether the alerts for result are certain to be within the size limit for one alert,
// and within maxTotal bytes together.
func (x templateSize) fits(result promql.Vector, external labels.Labels, maxTotal int) bool {
	total := 0
	for _, s := range result {
		size := x.bytes + (x.actions+1)*(int(s.Metric.ByteSize()+external.ByteSize())+maxValueBytes)
		total += size
		if !x.simple || size > storage.MaxLabelBytes || total > maxTotal {
			return false
		}
	}
	return true
}
