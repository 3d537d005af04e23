// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fairshare

import (
	"hash/maphash"
	"regexp"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
)

// Scope is the kind of a part of a job. Parts are recognized by the labels of their series, so they
// are the same for scrapes, remote write and OTLP, and on every node.
type Scope uint8

// The scopes.
const (
	WholeJob Scope = iota
	// Shape is the series that have the same label names. It stands in for the workload of a series
	// that names none, because a new label gives all copies of a program the same new shape.
	Shape
	// Workload is the copies of one program, such as the pods of a deployment.
	Workload
	// Target is one scrape target or sender.
	Target
)

// scopeOf returns the widest scope that a label helps to identify, or WholeJob.
func scopeOf(name string, ls labels.Labels) Scope {
	switch name {
	case "namespace", "kubernetes_namespace", "k8s_namespace_name", "app", "service":
		return Workload
	case model.InstanceLabel, "cluster":
		return Target
	case "host", "hostname", "host_name": // Beside instance, they usually describe a request.
		if !ls.Has(model.InstanceLabel) {
			return Target
		}
	}
	if isPod(name) {
		return Target
	}
	return WholeJob
}

func isPod(name string) bool {
	return name == "pod" || name == "kubernetes_pod_name" || name == "k8s_pod_name"
}

// podPrefix returns the start of a pod's name that it shares with its replicas and successors, or
// "". Kubernetes appends an ordinal or a random text, and before that the hash of a deployment's
// template or the time of a cron job.
func podPrefix(l labels.Label) string {
	if !isPod(l.Name) {
		return ""
	}
	last := strings.LastIndexByte(l.Value, '-')
	previous := strings.LastIndexByte(l.Value[:max(last, 0)], '-')
	if previous >= 0 && strings.ContainsAny(l.Value[previous:last], "0123456789") {
		return l.Value[:previous+1]
	}
	return l.Value[:last+1]
}

// part identifies an account within a job.
type part struct {
	key   uint64
	scope Scope
}

// partsOf returns the target of a series, and its group, which is its workload or else its shape.
// If the series names no target, its group counts as one.
func partsOf(ls labels.Labels, job uint64) (target, group part) {
	var names, workload, identity uint64
	ls.Range(func(l labels.Label) {
		name := maphash.String(seed, l.Name)
		names += name
		hashOf := func(value string) uint64 { return (name | 1) * maphash.String(seed, value) }
		switch scopeOf(l.Name, ls) {
		case Workload:
			workload += hashOf(l.Value)
		case Target:
			identity += hashOf(l.Value)
			prefix := podPrefix(l)
			if prefix != "" {
				workload += hashOf(prefix)
			}
		}
	})
	group = part{job + workload, Workload}
	if workload == 0 {
		group = part{job + names, Shape}
	}
	if identity == 0 {
		return part{^group.key, group.scope}, group
	}
	return part{job + workload + identity, Target}, group
}

// Selector returns the PromQL selector for the target or workload of a series, without its job. It
// returns "" for other scopes.
func Selector(ls labels.Labels, scope Scope) string {
	if scope < Workload {
		return ""
	}
	var matchers []string
	ls.Range(func(l labels.Label) {
		own, prefix := scopeOf(l.Name, ls), podPrefix(l)
		switch {
		case own == Workload, own == scope:
			matchers = append(matchers, labels.MustNewMatcher(labels.MatchEqual, l.Name, l.Value).String())
		case prefix != "": // Not by NewMatcher, which would compile the expression.
			m := labels.Matcher{Type: labels.MatchRegexp, Name: l.Name, Value: regexp.QuoteMeta(prefix) + ".*"}
			matchers = append(matchers, m.String())
		}
	})
	return "{" + strings.Join(matchers, ", ") + "}"
}
