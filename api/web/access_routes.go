// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"iter"
	"maps"
	"net/http"
	"strings"
)

// Rule describes who may call an endpoint.
type Rule struct {
	// Roles lists the accepted roles besides Admin. Any one of them is sufficient.
	Roles Roles
	// HealthCheck marks an endpoint that needs no role.
	HealthCheck bool
	// Audit marks an endpoint whose calls are logged.
	Audit bool
	// Change, if not zero, replaces Roles for the HTTP methods that can change something. Such
	// calls are logged.
	Change Roles
}

// ForHTTPMethod returns the rule for requests with the given HTTP method.
func (r Rule) ForHTTPMethod(method string) Rule {
	if r.Change == 0 || method == http.MethodGet || method == http.MethodHead || method == http.MethodOptions {
		return r
	}
	return Rule{Roles: r.Change, Audit: true}
}

var (
	health       = Rule{HealthCheck: true}
	read         = Rule{Roles: Read}
	readOrBackup = Rule{Roles: Read | Backup}
	write        = Rule{Roles: Write}
	backup       = Rule{Roles: Backup, Audit: true}
	ruleGroups   = Rule{Roles: Read | Rules, Change: Rules}
	admin        = Rule{Roles: Admin, Audit: true}
	// Profiles can expose the command line. They are not logged, because profilers poll them.
	profiling = Rule{Roles: Admin}
	// These calls change nothing, and the web UI polls them. The lists of queries expose other users'
	// names, addresses and query texts.
	adminView = Rule{Roles: Admin}
)

// routes has the rule of every HTTP path, without the route prefix. A * stands for any text.
// TestEveryRouteHasARole compares the table with the routers.
var routes = map[string]Rule{
	"/-/healthy": health,
	"/-/ready":   health,
	"/-/quit":    admin,
	"/-/reload":  admin,
	"/debug/*":   profiling,
	"/federate":  read,
	"/metrics":   read,
	"/ready":     health,
	"/version":   read,

	"/":                       read,
	"/alertmanager-discovery": read,
	"/backfill":               read,
	"/alerts":                 read,
	"/assets/*":               read,
	"/cardinality":            read,
	"/cluster":                read,
	"/config":                 read,
	"/consoles/*":             read,
	"/deny-rules":             read,
	"/explore":                read,
	"/flags":                  read,
	"/graph":                  read,
	"/graph/":                 read,
	"/queries":                read,
	"/metric-usage":           read,
	"/query":                  read,
	"/rules":                  read,
	"/service-discovery":      read,
	"/status":                 read,
	"/targets":                read,
	"/tsdb-status":            read,
	"/user/*":                 read,

	"/api/v1/alertmanagers":         read,
	"/api/v1/alerts":                read,
	"/api/v1/cluster":               read,
	"/api/v1/features":              read,
	"/api/v1/export":                read,
	"/api/v1/format_query":          read,
	"/api/v1/label/*/values":        read,
	"/api/v1/labels":                read,
	"/api/v1/metadata":              readOrBackup,
	"/api/v1/notifications":         read,
	"/api/v1/notifications/live":    read,
	"/api/v1/openapi.yaml":          read,
	"/api/v1/parse_query":           read,
	"/api/v1/query":                 read,
	"/api/v1/query_cost":            read,
	"/api/v1/query_exemplars":       readOrBackup,
	"/api/v1/query_range":           read,
	"/api/v1/query_range_cost":      read,
	"/api/v1/read":                  read,
	"/api/v1/rule_sources":          read,
	"/api/v1/rules":                 read,
	"/api/v1/scrape_pools":          read,
	"/api/v1/scrape_pools/config":   read,
	"/api/v1/search/label_names":    read,
	"/api/v1/search/label_values":   read,
	"/api/v1/search/metric_names":   read,
	"/api/v1/series":                read,
	"/api/v1/status/buildinfo":      read,
	"/api/v1/status/config":         read,
	"/api/v1/status/deny_rules":     read,
	"/api/v1/status/flags":          read,
	"/api/v1/status/retention":      read,
	"/api/v1/status/runtimeinfo":    read,
	"/api/v1/status/self_metrics":   read,
	"/api/v1/status/tsdb":           read,
	"/api/v1/status/tsdb/blocks":    read,
	"/api/v1/status/walreplay":      read,
	"/api/v1/targets":               read,
	"/api/v1/targets/metadata":      read,
	"/api/v1/targets/relabel_steps": read,

	"/api/v1/status/active_queries": adminView,
	"/api/v1/status/top_queries":    adminView,
	"/api/v1/admin/tsdb/snapshots":  adminView,
	"/api/v1/sign_in":               adminView,

	"/api/v1/import/prometheus": write,
	"/api/v1/otlp/v1/metrics":   write,
	"/api/v1/write":             write,

	"/api/v1/status/metric_names_stats":            read,
	"/api/v1/status/metric_names_stats/drop_rules": read,

	"/api/v1/rule_groups":           ruleGroups,
	"/config/v1/rules":              ruleGroups,
	"/config/v1/rules/*":            ruleGroups,
	"/prometheus/config/v1/rules":   ruleGroups,
	"/prometheus/config/v1/rules/*": ruleGroups,

	"/api/v1/admin/backup/begin":    backup,
	"/api/v1/admin/backup/end":      backup,
	"/api/v1/admin/tsdb/export":     backup,
	"/api/v1/admin/tsdb/partitions": backup,

	"/api/v1/admin/bucket/adopt":               admin,
	"/api/v1/admin/bucket/blocks":              admin,
	"/api/v1/admin/bucket/forget":              admin,
	"/api/v1/admin/bucket/inherit":             admin,
	"/api/v1/admin/bucket/verify":              admin,
	"/api/v1/admin/cluster/digest":             admin,
	"/api/v1/admin/cluster/quarantine":         admin,
	"/api/v1/admin/cluster/quarantine/lift":    admin,
	"/api/v1/admin/cluster/remove_peer":        admin,
	"/api/v1/admin/cluster/restart_node":       admin,
	"/api/v1/admin/cluster/transfer_leader":    admin,
	"/api/v1/admin/cluster/confirm_upgrade":    admin,
	"/api/v1/admin/config/history":             admin,
	"/api/v1/admin/config/override":            admin,
	"/api/v1/admin/config/override/preview":    admin,
	"/api/v1/admin/config/preview":             admin,
	"/api/v1/admin/config/push":                admin, // A configuration can make the server read its files.
	"/api/v1/admin/deny_rules/add":             admin,
	"/api/v1/admin/deny_rules/remove":          admin,
	"/api/v1/admin/queries/cancel":             admin,
	"/api/v1/admin/retention/preview":          admin,
	"/api/v1/admin/rule_groups/restore":        admin,
	"/api/v1/admin/rules/backfill":             admin,
	"/api/v1/admin/tsdb/clean_tombstones":      admin,
	"/api/v1/admin/tsdb/delete_series":         admin,
	"/api/v1/admin/tsdb/delete_series/preview": admin,
	"/api/v1/admin/tsdb/import":                admin,
	"/api/v1/admin/tsdb/restore_metadata":      admin,
	"/api/v1/admin/tsdb/snapshot":              admin, // Snapshots can fill the disks of all nodes.
	"/api/v1/admin/tsdb/snapshots/delete":      admin,
	"/api/v2/admin/tsdb/clean_tombstones":      admin,
	"/api/v2/admin/tsdb/delete_series":         admin,
	"/api/v2/admin/tsdb/snapshot":              admin,
}

// methods has the rule of every gRPC method.
var methods = map[string]Rule{
	"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo":      read,
	"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": read,

	"/thanos.Query/Query":       read,
	"/thanos.Query/QueryRange":  read,
	"/thanos.Store/LabelNames":  read,
	"/thanos.Store/LabelValues": read,
	"/thanos.Store/Series":      read,
	"/thanos.info.Info/Info":    read,

	"/thanos.Exemplars/Exemplars":     read,
	"/thanos.Metadata/MetricMetadata": read,
	"/thanos.Rules/Rules":             read,
	"/thanos.Targets/Targets":         read,

	"/prometheus.Admin/DeleteSeries":        admin,
	"/prometheus.Admin/TSDBCleanTombstones": admin,
	"/prometheus.Admin/TSDBSnapshot":        admin,
}

// Routes returns the paths in the table, in which a * stands for any text.
func Routes() iter.Seq[string] { return maps.Keys(routes) }

// Methods returns the full names of the gRPC methods in the table.
func Methods() iter.Seq[string] { return maps.Keys(methods) }

// wildcardRoutes are the keys of routes that contain a wildcard.
var wildcardRoutes = func() (patterns []string) {
	for pattern := range routes {
		if strings.Contains(pattern, "*") {
			patterns = append(patterns, pattern)
		}
	}
	return patterns
}()

// ForPath returns the rule of a decoded path without the route prefix. If the table does not list
// the path, the rule accepts only Admin.
//
// A path such as /user/../-/quit gets the rule of /user/*. That is safe, because the routers
// redirect a path that is not clean instead of serving it. The rules API takes ".." for a name, and
// never leaves its own routes.
func ForPath(path string) (_ Rule, listed bool) {
	if rule, ok := routes[path]; ok {
		return rule, true
	}
	for _, pattern := range wildcardRoutes {
		before, after, _ := strings.Cut(pattern, "*")
		if strings.HasPrefix(path, before) && strings.HasSuffix(path[len(before):], after) {
			return routes[pattern], true
		}
	}
	return Rule{Roles: Admin}, false
}

// ForMethod is like ForPath, for the full name of a gRPC method.
func ForMethod(name string) (_ Rule, listed bool) {
	if rule, ok := methods[name]; ok {
		return rule, true
	}
	return Rule{Roles: Admin}, false
}
