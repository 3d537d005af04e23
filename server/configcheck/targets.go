// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package configcheck

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/file"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/notifier"
	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/internal/textfile"
)

// targetOwner is a scrape job or an entry of alertmanagers.
type targetOwner struct {
	name string
	// relabel returns the error for which a node would discard a target.
	relabel func(target, groupLabels model.LabelSet) error
}

func (c Checker) scrapeTargets(jobs []*config.ScrapeConfig) error {
	var errs []error
	builder := labels.NewBuilder(labels.EmptyLabels())
	for _, job := range jobs {
		owner := targetOwner{fmt.Sprintf("job %q", job.JobName), func(target, groupLabels model.LabelSet) error {
			_, err := scrape.PopulateLabels(builder, job, target, groupLabels)
			return err
		}}
		errs = append(errs, c.targets(owner, job.ServiceDiscoveryConfigs))
	}
	return errors.Join(errs...)
}

func (c Checker) alertmanagers(entries config.AlertmanagerConfigs) error {
	var errs []error
	for i, entry := range entries {
		owner := targetOwner{fmt.Sprintf("entry %d of alertmanagers", i+1), func(target, groupLabels model.LabelSet) error {
			_, _, err := notifier.AlertmanagerFromGroup(&targetgroup.Group{Targets: []model.LabelSet{target}, Labels: groupLabels}, entry)
			return err
		}}
		errs = append(errs, c.targets(owner, entry.ServiceDiscoveryConfigs))
	}
	return errors.Join(errs...)
}

// targets reports on the target files of owner, and returns the errors of its static targets.
func (c Checker) targets(owner targetOwner, discoveries discovery.Configs) (err error) {
	var patterns []string
	for _, d := range discoveries {
		switch d := d.(type) {
		case discovery.StaticConfig:
			err = errors.Join(err, owner.check(d, nil))
		case *file.SDConfig:
			patterns = append(patterns, d.Files...)
		}
	}
	if c.SyntaxOnly {
		return err
	}
	c.eachFile("targets", patterns, false, func(path string, text []byte) error {
		groups, err := decodeTargets(path, text)
		if err != nil {
			return err
		}
		return owner.check(groups, model.LabelSet{model.MetaLabelPrefix + "filepath": model.LabelValue(path)})
	})
	return err
}

// check returns the error of the first invalid target. meta has the labels that the discovery adds.
func (o targetOwner) check(groups []*targetgroup.Group, meta model.LabelSet) error {
	for i, group := range groups {
		groupLabels := group.Labels.Merge(meta)
		for j, target := range group.Targets {
			err := o.relabel(target, groupLabels)
			if err == nil {
				continue
			}
			if strings.HasSuffix(err.Error(), "is not a valid hostname") { // Prometheus has no sentinel.
				err = fmt.Errorf("%w; __address__ must be HOST or HOST:PORT, without a scheme or path", err)
			}
			return fmt.Errorf("%s: target %d of group %d, after relabeling: %w", o.name, j+1, i+1, err)
		}
	}
	return nil
}

// decodeTargets decodes a file as Prometheus's file discovery does, which exports no such function.
func decodeTargets(path string, text []byte) (groups []*targetgroup.Group, _ error) {
	if err := textfile.UnmarshalByExtension(path, text, &groups); err != nil {
		return nil, err
	}
	if i := slices.Index(groups, nil); i >= 0 {
		return nil, fmt.Errorf("target group %d is empty", i+1)
	}
	return groups, nil
}
