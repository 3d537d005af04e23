// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// panelShape describes count similar requests. In expr, $n and $m are the numbers of two metrics,
// and $scope takes turns selecting all pods, a team, a host and one pod.
type panelShape struct {
	count int
	expr  string
	label string // Only for a variable, which lists the values of this label.
}

// panelGroup is a set of requests whose CPU time is measured together.
type panelGroup struct {
	name       string
	metrics    int           // The number of values of $n.
	span, step time.Duration // The step is 0 unless the panels are graphs.
	shapes     []panelShape
}

// dashboardPanels has the proportions of common host and Kubernetes dashboards: most requests read
// few series, and some read metrics that do not exist.
var dashboardPanels = []panelGroup{
	{name: "host graphs, 24 h", metrics: hostMetrics, span: 24 * time.Hour, step: 2 * time.Minute, shapes: []panelShape{
		{count: 100, expr: `host_level_$n{$host}`},
		{count: 15, expr: `1 - host_level_$n{$host} / host_level_$m{$host}`},
		{count: 80, expr: `rate(host_events_$n_total{$host}[150s])`},
		{count: 10, expr: `avg without (unit) (irate(host_events_$n_total{$host,unit!~"spare.*"}[150s]))`},
		{count: 10, expr: `sum(rate(host_events_$n_total{$host}[150s])) / scalar(count(host_events_$m_total{$host}))`},
		{count: 45, expr: `host_missing_$n{$host}`},
	}},
	{name: "overview graphs, 1 h", metrics: podMetrics, span: time.Hour, step: 30 * time.Second, shapes: []panelShape{
		{count: 30, expr: `sum(pod_setting_$n{$scope})`},
		{count: 25, expr: `sum by (pod) (pod_level_$n{$scope,build!=""})`},
		{count: 45, expr: `sum by (team) (rate(pod_events_$n_total{$scope,process=~"main|helper"}[2m]))`},
		{count: 15, expr: `host_level_$n{job="hosts"}`},
		{count: 13, expr: `60 * rate(host_events_$n_total{$host}[2m])`},
		{count: 12, expr: `sum(pod_setting_$n{$scope} and on (pod) max by (pod) (pod_placement > 0))`},
		{count: 30, expr: `sum(pod_missing_$n{$scope})`},
	}},
	{name: "service graphs, 1 h", metrics: podMetrics, span: time.Hour, step: time.Minute, shapes: []panelShape{
		{count: 35, expr: `sum by (pod) (rate(pod_events_$n_total{$scope}[2m]))`},
		{count: 25, expr: `sum by (host) (pod_level_$n{$scope})`},
		{count: 10, expr: `scalar(min(pod_setting_$n{$team}))`},
		{count: 15, expr: `sum by (team) (max by (team, pod) (pod_level_$n{$scope}))`},
		{count: 25, expr: `sum by (service) (rate(pod_events_$n_total{$scope}[2m]) * $service)`},
		{count: 15, expr: `sum by (team) (rate(pod_events_$n_total{$scope}[2m]) * $placement)`},
		{count: 10, expr: `sort_desc(avg by (service) (rate(pod_events_$n_total{$team}[2m]) * $placement * $service))`},
	}},
	{name: "instant queries", metrics: podMetrics, shapes: []panelShape{
		{count: 15, expr: `host_level_$n{$host}`},
		{count: 15, expr: `pod_setting_$n{pod="pod-0"}`},
		{count: 40, expr: `sum by (pod) (rate(pod_events_$n_total{$scope}[2m]))`},
		{count: 35, expr: `sum by (team) (max by (team, pod) (pod_level_$n{$scope}))`},
		{count: 35, expr: `sum by (pod) (pod_level_$n{$scope}) / sum by (pod) (pod_setting_$m{$scope})`},
		{count: 30, expr: `sum by (service) (pod_level_$n{$scope} * $service)`},
		{count: 20, expr: `sort_desc(sum by (host) (rate(pod_events_$n_total{$scope}[2m]) * $placement))`},
	}},
	{name: "variables", metrics: podMetrics, span: time.Hour, shapes: []panelShape{
		{count: 20, expr: `host_level_$n{job="hosts"}`, label: "host"},
		{count: 10, expr: `pod_setting_$n`, label: "team"},
		{count: 10, expr: `pod_setting_$n{$team}`, label: "pod"},
	}},
}

// smallestQueries read at most four series, so they measure the fixed cost of a request.
var smallestQueries = panelGroup{name: "smallest instant queries", metrics: hostMetrics, shapes: []panelShape{
	{count: 100, expr: `host_level_$n{$host}`},
	{count: 50, expr: `host_level_$n{$host} / host_level_$m{$host}`},
	{count: 50, expr: `sum(rate(host_events_$n_total{$host}[2m]))`},
}}

type panelRequest struct {
	path   string
	params url.Values
}

// requests returns the requests of one refresh. Like Grafana, it aligns graphs to their step.
func (g panelGroup) requests(now time.Time) (all []panelRequest) {
	last := now.Truncate(g.step)
	start, end := client.Seconds(last.Add(-g.span).UnixMilli()), client.Seconds(last.UnixMilli())
	for _, shape := range g.shapes {
		for i := range shape.count {
			expr := shape.expand(i, g.metrics)
			switch {
			case shape.label != "":
				all = append(all, panelRequest{"label/" + shape.label + "/values", url.Values{"match[]": {expr}, "start": {start}, "end": {end}}})
			case g.step == 0:
				all = append(all, panelRequest{"query", url.Values{"query": {expr}, "time": {end}}})
			default:
				step := fmt.Sprint(g.step.Seconds())
				all = append(all, panelRequest{"query_range", url.Values{"query": {expr}, "start": {start}, "end": {end}, "step": {step}}})
			}
		}
	}
	return all
}

// expand returns the expression of the shape's ith request.
func (s panelShape) expand(i, metrics int) string {
	const team = `region="west",team="team-0"`
	scopes := []string{`region="west",job="pods"`, team, `region="west",host=~"host-0"`, team + `,pod="pod-0"`}
	scope := scopes[i%len(scopes)]
	return strings.NewReplacer(
		"$n", fmt.Sprint(i%metrics), "$m", fmt.Sprint((i+1)%metrics),
		"$scope", scope, "$team", team, "$host", `job="hosts",host="host-0"`,
		"$service", `on (team, pod) group_left (service) pod_service{`+scope+`,service=~".+"}`,
		"$placement", `on (pod) group_left (pool) topk by (pod) (1, min by (pod, pool) (pod_placement))`,
	).Replace(s.expr)
}

func (r panelRequest) isVariable() bool { return r.params.Has("match[]") }

func (r panelRequest) send(ctx context.Context, c *client.Client) (*client.Response, error) {
	if r.isVariable() {
		return c.Get(ctx, "/api/v1/"+r.path, r.params)
	}
	return c.Post(ctx, "/api/v1/"+r.path, r.params)
}
