// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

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
	"github.com/deucaliondb/deucalion/internal/util/memory"
	"github.com/deucaliondb/deucalion/storage"
)

// answers are what the templates of one rule have asked for in one evaluation: they ask the same for each alert.
type answers map[string]promql.Vector

// query implements rules.QueryFunc. A rule asks for its expression first, then its templates ask.
func (t *term) query(ctx context.Context, text string, at time.Time) (promql.Vector, error) {
	e := ctx.Value(evaluationKey{}).(*evaluation)
	known, begun := e.answers.LoadOrStore(ctx, answers{})
	if begun {
		return t.queryOnce(ctx, known.(answers), text, at)
	}
	return t.evaluateRule(ctx, e, known.(answers), text, at)
}

func (t *term) queryOnce(ctx context.Context, known answers, text string, at time.Time) (promql.Vector, error) {
	if v, ok := known[text]; ok {
		return v, nil
	}
	v, err := t.engine(ctx, text, at)
	if err == nil {
		known[text] = v
	}
	return v, err
}

// evaluateRule is where each evaluation of a rule begins, and what it can do to this process has been done when it returns: the library
// builds the rule's series and alerts of the result in a goroutine where nobody recovers, so all that can fail there is tried here.
func (t *term) evaluateRule(ctx context.Context, e *evaluation, known answers, text string, at time.Time) (promql.Vector, error) {
	detail := rules.FromOriginContext(ctx)
	if err := e.begin(ctx, t.ruler.opts, detail.Name); err != nil {
		return nil, err
	}
	result, err := t.engine(ctx, text, at)
	if err != nil {
		return nil, err
	}
	for _, s := range result {
		if s.Metric.ByteSize()+detail.Labels.ByteSize() > storage.MaxLabelBytes {
			return nil, fmt.Errorf("labels of a result of rule %q are too long: more than %d bytes", detail.Name, storage.MaxLabelBytes)
		}
	}
	for _, rule := range e.state.alerts[text] {
		if detail.Kind != rules.KindAlerting || rule.Name() != detail.Name || !labels.Equal(rule.Labels(), detail.Labels) {
			continue
		}
		if err := t.tryAlerts(ctx, rule, result, e.slot, known); err != nil {
			return nil, err
		}
	}
	return result, nil
}

// tryAlerts expands the templates of a rule for one alert after the other. It fails if the library would not bear what comes out, or
// this process all of it together: a text that lists all instances that are down is there for each of them.
func (t *term) tryAlerts(ctx context.Context, rule alertingRule, result promql.Vector, slot time.Time, known answers) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("labels or annotations of alert %q cannot be built: %v", rule.Name(), cause)
		}
	}()
	p, total, most := t.plan.Load(), 0, int(memory.Share(1./16, cluster.MaxEntryBytes))
	if rule.texts.fit(result, p.conf.GlobalConfig.ExternalLabels, most) {
		return nil
	}
	for _, sample := range result {
		begun := false
		query := func(ctx context.Context, text string, at time.Time) (promql.Vector, error) {
			if begun {
				return t.queryOnce(ctx, known, text, at)
			}
			begun = true
			return promql.Vector{sample}, nil
		}
		trial := rules.NewAlertingRule(rule.Name(), rule.Query(), 0, 0, rule.Labels(), rule.Annotations(), p.conf.GlobalConfig.ExternalLabels, p.external.String(), false, slog.New(slog.DiscardHandler))
		if _, err := trial.Eval(ctx, 0, slot, query, p.external, 0); err != nil {
			return err
		}
		for _, a := range trial.ActiveAlerts() {
			size := int(a.Labels.ByteSize() + a.Annotations.ByteSize())
			if size > storage.MaxLabelBytes {
				return fmt.Errorf("labels and annotations of alert %q are too long: more than %d bytes", rule.Name(), storage.MaxLabelBytes)
			}
			if total += size; total > most {
				return fmt.Errorf("labels and annotations of all alerts %q together are too long: more than %d bytes", rule.Name(), most)
			}
		}
	}
	return nil
}

// checkTexts fails if labels and annotations are too long before anything is put into them.
func checkTexts(groups *rulefmt.RuleGroups) error {
	for _, g := range groups.Groups {
		for _, rule := range g.Rules {
			size := 0
			for _, texts := range []map[string]string{g.Labels, rule.Labels, rule.Annotations} {
				for name, text := range texts {
					size += len(name) + len(text)
				}
			}
			if size > storage.MaxLabelBytes {
				return fmt.Errorf("labels and annotations of rule %q in group %q are too long: more than %d bytes", rule.Record+rule.Alert, g.Name, storage.MaxLabelBytes)
			}
		}
	}
	return nil
}

// texts tells how long labels and annotations of a rule may become, without expanding them.
type texts struct {
	plain   bool // they do no more than to insert labels and the value
	bytes   int  // as they stand in the file
	inserts int
}

// insert is what most templates consist of.
var insert = regexp.MustCompile(`\{\{ *\$(value|(labels|externalLabels)\.\w+)( *\| *humanize\w*)? *\}\}`)

// maxValueBytes is more than any number or time has.
const maxValueBytes = 64

func textsOf(rule *rules.AlertingRule) texts {
	x := texts{plain: true}
	add := func(l labels.Label) {
		x.plain = x.plain && !strings.Contains(insert.ReplaceAllString(l.Value, ""), "{{")
		x.bytes += len(l.Name) + len(l.Value)
		x.inserts += len(insert.FindAllStringIndex(l.Value, -1))
	}
	rule.Labels().Range(add)
	rule.Annotations().Range(add)
	return x
}

// fit tells whether the alerts of a result are short enough for certain, each and all together.
func (x texts) fit(result promql.Vector, external labels.Labels, most int) bool {
	total := 0
	for _, s := range result {
		size := x.bytes + (x.inserts+1)*(int(s.Metric.ByteSize()+external.ByteSize())+maxValueBytes)
		total += size
		if !x.plain || size > storage.MaxLabelBytes || total > most {
			return false
		}
	}
	return true
}
