// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
)

// This file models a configuration: its text, and the series that one Prometheus stores with it.

const (
	rolloutTargets     = 64 // exporters that a configuration can use
	targetsPerJob      = 6
	shortInterval      = 10 * time.Second
	longInterval       = 15 * time.Second
	rolloutEvaluations = 5 * time.Second
	// keepFiring bridges the gap that Prometheus can leave when a target gets a longer interval.
	keepFiring = 15 * time.Second
)

// revision is one version of prometheus.yml and its rule file.
type revision struct {
	jobs  []jobSpec
	rules int // label "revision" of a recording rule
	route int // label "route", which alert relabeling adds
	// unused is the first exporter that no revision so far has used.
	unused int
}

// jobSpec is a scrape job. Each number appears in a label or in the path, so that a stored scrape
// shows which settings produced it.
type jobSpec struct {
	name     string
	targets  []string
	dropped  []string // targets that relabeling drops
	interval time.Duration
	moved    bool // whether the targets are scraped at other ports than those in "instance"
	path     int
	env      int // a static label
	team     int // a label from target relabeling
	sampleSettings
}

// sampleSettings are the settings that a reload of Prometheus applies at once. The other settings of
// a job take effect with the next update from service discovery.
type sampleSettings struct {
	tier        int // a label from metric relabeling
	dropExtra   bool
	honorLabels bool
}

// edit is one kind of change of a configuration. It changes the job j or other parts of r. n is a
// number that no earlier edit has used.
type edit struct {
	name  string
	apply func(r *revision, j *jobSpec, n int)
}

var edits = []edit{
	{"target relabeling", func(_ *revision, j *jobSpec, n int) { j.team = n }},
	{"metric relabeling", func(_ *revision, j *jobSpec, n int) { j.tier = n }},
	{"static label", func(_ *revision, j *jobSpec, n int) { j.env = n }},
	{"path", func(_ *revision, j *jobSpec, n int) { j.path = n }},
	{"job name", func(_ *revision, j *jobSpec, n int) { j.name = fmt.Sprint("job", n) }},
	{"interval", func(_ *revision, j *jobSpec, _ int) { j.interval = shortInterval + longInterval - j.interval }},
	{"honor_labels", func(_ *revision, j *jobSpec, _ int) { j.honorLabels = !j.honorLabels }},
	{"metric drop rule", func(_ *revision, j *jobSpec, _ int) { j.dropExtra = !j.dropExtra }},
	{"target drop rule", func(_ *revision, j *jobSpec, _ int) { j.dropped = slices.Concat(j.dropped, j.targets[:2]) }},
	removedTargets,
	{"added targets", func(r *revision, j *jobSpec, _ int) { j.targets = slices.Concat(j.targets, r.newTargets(2)) }},
	{"removed job", func(_ *revision, j *jobSpec, _ int) { j.targets = nil }},
	{"added job", func(r *revision, _ *jobSpec, n int) { r.addJob(n) }},
	{"rules", func(r *revision, _ *jobSpec, n int) { r.rules = n }},
	{"alert relabeling", func(r *revision, _ *jobSpec, n int) { r.route = n }},
}

var removedTargets = edit{"removed targets", func(_ *revision, j *jobSpec, _ int) { j.targets = j.targets[:len(j.targets)-2] }}

// movedTargets changes the addresses of the first revision's jobs, and keeps their labels.
// It spares a renamed job, whose targets would then be new ones.
var movedTargets = edit{"addresses", func(r *revision, _ *jobSpec, _ int) {
	for i, j := range r.jobs {
		r.jobs[i].moved = firstRevision().hasJob(j.name)
	}
}}

// movedPorts is the prefix of the ports of moved targets.
const movedPorts = ":18"

func moveAddresses(text string) string { return strings.ReplaceAll(text, ":8", movedPorts) }

func firstRevision() *revision {
	r := &revision{}
	for n := range 3 {
		r.addJob(n)
	}
	return r
}

func (r *revision) addJob(n int) {
	r.jobs = append(r.jobs, jobSpec{name: fmt.Sprint("job", n), targets: r.newTargets(targetsPerJob), interval: longInterval})
}

func (r *revision) newTargets(n int) (out []string) {
	for range n {
		out = append(out, exporterAddress(r.unused))
		r.unused++
	}
	return out
}

func exporterAddress(i int) string { return fmt.Sprintf("%s:%d", targetIP, 8000+i) }

// edited returns a copy of r with the edits applied to random jobs, and a description of the change.
// The edits use the numbers from n on.
func (r *revision) edited(edits []edit, n int, rng *rand.Rand) (_ *revision, description string) {
	next, names := *r, []string{}
	next.jobs = slices.Clone(r.jobs)
	for i, e := range edits {
		j := &next.jobs[rng.IntN(len(next.jobs))]
		names = append(names, fmt.Sprintf("%s (%s)", e.name, j.name))
		e.apply(&next, j, n+i)
		next.jobs = slices.DeleteFunc(next.jobs, func(j jobSpec) bool { return len(j.targets) == 0 })
	}
	return &next, strings.Join(names, ", ")
}

// jobOf returns the job that scrapes a target, or nil.
func (r *revision) jobOf(target string) *jobSpec {
	for i, j := range r.jobs {
		if slices.Contains(j.targets, target) && !slices.Contains(j.dropped, target) {
			return &r.jobs[i]
		}
	}
	return nil
}

func (r *revision) hasJob(name string) bool {
	return slices.ContainsFunc(r.jobs, func(j jobSpec) bool { return j.name == name })
}

// config returns the text of prometheus.yml.
func (r *revision) config(ruleFile string) string {
	text := fmt.Sprintf(`
global: {scrape_timeout: 5s, evaluation_interval: %s}
rule_files: ['%s']
alerting:
  alertmanagers: [{static_configs: [{targets: ['%s:9093']}]}]
  alert_relabel_configs: [{target_label: route, replacement: '%d'}]
scrape_configs:`, rolloutEvaluations, ruleFile, alertmanagerIP, r.route)
	for _, j := range r.jobs {
		targets := strings.Join(j.targets, "', '")
		if j.moved {
			targets = moveAddresses(targets)
		}
		text += fmt.Sprintf(`
- job_name: %s
  scrape_interval: %s
  metrics_path: /%d/metrics
  honor_labels: %t
  static_configs: [{targets: ['%s'], labels: {env: '%d'}}]
  relabel_configs:
  - {target_label: team, replacement: '%d'}
  - {target_label: instance, source_labels: [__address__], regex: '(.*):1?(8...)', replacement: '$1:$2'}
  - {action: drop, source_labels: [instance], regex: '%s'}
  metric_relabel_configs:
  - {target_label: tier, replacement: '%d'}`,
			j.name, j.interval, j.path, j.honorLabels, targets, j.env, j.team, strings.Join(j.dropped, "|"), j.tier)
		if j.dropExtra {
			text += "\n  - {action: drop, source_labels: [__name__], regex: extra}"
		}
	}
	return text
}

// ruleFile returns the text of the rule file. A Prometheus that is reloaded once never sends
// Doubled, because it writes the stale markers of a replaced target after 2.1 intervals. Clock
// changes with every evaluation, so that the Alertmanager sees when alert relabeling changes.
func (r *revision) ruleFile() string {
	return fmt.Sprintf(`
groups:
- name: rollout
  rules:
  - {record: tick, expr: time(), labels: {revision: '%d'}}
  - {alert: Doubled, expr: 'count by (job, instance) (queue) > 1', for: 40s}
  - {alert: Present, expr: 'group by (job, instance) (queue)', for: 10s, keep_firing_for: %s}
  - {alert: Clock, expr: 'count_values("time", vector(time()))'}
`, r.rules, keepFiring)
}

// exposition returns the response of an exporter. The value identifies the path and the address.
// The label of "pod" changes every few scrapes, so that series disappear while their target moves.
func exposition(value string) string {
	return fmt.Sprintf("queue{team=\"own\"} %[1]s\nextra %[1]s\npod{name=\"%[2]d\"} %[1]s\n", value, time.Now().Unix()/40)
}

// scrapeOf returns the samples that one scrape of target stores, in the format of formatScrape.
func (j *jobSpec) scrapeOf(target string) string {
	b := labels.NewBuilder(labels.FromStrings("job", j.name, "instance", target, "env", fmt.Sprint(j.env), "team", fmt.Sprint(j.team)))
	samples := map[string]float64{b.Set("__name__", "up").Labels().String(): 1}
	value := float64(j.path)
	if j.moved {
		value += 0.5
	}
	b.Set("tier", fmt.Sprint(j.tier))
	samples[b.Set("__name__", "pod").Labels().String()] = value
	if !j.dropExtra {
		samples[b.Set("__name__", "extra").Labels().String()] = value
	}
	if j.honorLabels {
		b.Set("team", "own")
	} else {
		b.Set("exported_team", "own")
	}
	samples[b.Set("__name__", "queue").Labels().String()] = value
	return formatScrape(samples)
}
