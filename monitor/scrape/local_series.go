// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"slices"
	"strings"

	"github.com/grafana/regexp"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/monitor/discovery"
)

// This file is the inverse of nameMachine. It relates the series of a local target to those that
// Prometheus has written for the same target.

// NamedSelectors returns selectors for the series that may name one of the machines.
func NamedSelectors(machines []string) [][]*labels.Matcher {
	var names []string
	for _, name := range machines {
		names = append(names, regexp.QuoteMeta(name))
	}
	instances := "(" + strings.Join(names, "|") + ")(:.*)?"
	return [][]*labels.Matcher{
		{labels.MustNewMatcher(labels.MatchNotEqual, nodeLabel, "")},
		{labels.MustNewMatcher(labels.MatchRegexp, model.InstanceLabel, instances), Unnamed()},
	}
}

// Unnamed returns a matcher for the series that lack the label with the name of a machine.
func Unnamed() *labels.Matcher { return labels.MustNewMatcher(labels.MatchEqual, nodeLabel, "") }

// WithoutMachine returns ls without the name of any of the machines, and with one spelling for all
// the usual names of the local machine.
func WithoutMachine(ls labels.Labels, machines []string) labels.Labels {
	if ls.Has(nodeLabel) {
		machines = nil // The instance label is the user's.
	}
	instance := InstanceWithoutMachine(ls.Get(model.InstanceLabel), machines)
	return labels.NewBuilder(ls).Del(nodeLabel).Set(model.InstanceLabel, instance).Labels()
}

// InstanceWithoutMachine is like WithoutMachine for the value of the instance label.
func InstanceWithoutMachine(instance string, machines []string) string {
	before, host, rest := splitHost(instance)
	_, usual := discovery.ClassifyHost(host, nil)
	if before == "" && (usual || slices.Contains(machines, host)) {
		return "localhost" + rest
	}
	return instance
}
