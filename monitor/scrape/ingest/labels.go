// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ingest

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
)

// relabel adds the target's labels to an exposed series, and applies metric_relabel_configs. The
// result is empty if the series is dropped.
func (s *Settings) relabel(b *labels.Builder, exposed labels.Labels) labels.Labels {
	b.Reset(exposed)
	var displaced []labels.Label
	s.targetLabels.Range(func(l labels.Label) {
		if s.job.HonorLabels && exposed.Has(l.Name) {
			return
		}
		own := exposed.Get(l.Name)
		if own != "" {
			displaced = append(displaced, labels.Label{Name: l.Name, Value: own})
		}
		b.Set(l.Name, l.Value)
	})

	// Shorter names go first, so that job gets fewer prefixes than exported_job.
	slices.SortStableFunc(displaced, func(a, b labels.Label) int { return cmp.Compare(len(a.Name), len(b.Name)) })
	for _, l := range displaced {
		name := model.ExportedLabelPrefix + l.Name
		for b.Get(name) != "" {
			name = model.ExportedLabelPrefix + name
		}
		b.Set(name, l.Value)
	}

	if !relabel.ProcessBuilder(b, s.job.MetricRelabelConfigs...) {
		return labels.EmptyLabels()
	}
	return b.Labels()
}

// validate returns the error with which a relabeled series fails its scrape, apart from the limits.
func (s *Settings) validate(ls labels.Labels) error {
	if !ls.Has(model.MetricNameLabel) {
		return errors.New("missing metric name (__name__ label)")
	}
	if !ls.IsValid(s.job.MetricNameValidationScheme) {
		return fmt.Errorf("invalid metric name or label names: %s", ls)
	}
	return nil
}

// checkLabelLimits returns an error if a relabeled series exceeds a limit of its job.
func (s *Settings) checkLabelLimits(ls labels.Labels) error {
	job := s.job
	if job.LabelLimit == 0 && job.LabelNameLengthLimit == 0 && job.LabelValueLengthLimit == 0 {
		return nil
	}
	metric := ls.Get(model.MetricNameLabel)
	if exceeds(ls.Len(), job.LabelLimit) {
		return fmt.Errorf("label_limit exceeded (metric: %.50s, number of labels: %d, limit: %d)", metric, ls.Len(), job.LabelLimit)
	}
	return ls.Validate(func(l labels.Label) error {
		switch {
		case exceeds(len(l.Name), job.LabelNameLengthLimit):
			return fmt.Errorf("label_name_length_limit exceeded (metric: %.50s, label name: %.50s, length: %d, limit: %d)",
				metric, l.Name, len(l.Name), job.LabelNameLengthLimit)
		case exceeds(len(l.Value), job.LabelValueLengthLimit):
			return fmt.Errorf("label_value_length_limit exceeded (metric: %.50s, label name: %.50s, value: %.50q, length: %d, limit: %d)",
				metric, l.Name, l.Value, len(l.Value), job.LabelValueLengthLimit)
		}
		return nil
	})
}

// exceeds reports whether n is above a limit, where 0 means that there is none.
func exceeds(n int, limit uint) bool { return limit > 0 && uint(n) > limit }
