// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"slices"
	"strings"
	"text/template"

	"github.com/alecthomas/kingpin/v2"
)

// commandGroup lists the commands for one job.
type commandGroup struct {
	title string
	names []string
}

// commandGroups has every command once. The help, the manual page and the table in
// docs/reference/commands.md follow it.
func commandGroups() []commandGroup {
	return []commandGroup{
		{"Set up and configure", []string{"init", "apply", "config", "check", "rules", "keygen"}},
		{"Inspect the cluster", []string{"peers", "healthcheck", "digest"}},
		{"Change or repair the cluster", []string{
			"restart", "reboot", "rebuild", "transfer-leader", "remove-peer", "confirm-upgrade", "quarantine", "recover",
		}},
		{"Read samples", []string{"query", "export"}},
		{"Find and stop the cause of load", []string{"queries", "cardinality", "metric-usage", "deny"}},
		{"Copy data", []string{"backup", "restore", "import", "move-data"}},
		{"Manage stored data", []string{"delete-series", "clean-tombstones", "retention", "bucket", "snapshot"}},
		{"Get help", []string{"help", "version", "completion"}},
	}
}

// flagGroup is a section of the server's help.
type flagGroup struct {
	Title string
	Flags []*kingpin.FlagModel
	// prefixes select the flags by name. A flag belongs to the group with the longest matching prefix.
	prefixes string
}

// otherFlags is the title of the flags that no group selects. A test keeps it empty.
const otherFlags = "Other"

func flagGroups() []flagGroup {
	return []flagGroup{
		{Title: "General", prefixes: "help version enable-feature log. auto-go"},
		{Title: "Configuration", prefixes: "config."},
		{Title: "Cluster", prefixes: "node. cluster. raft."},
		{Title: "Security", prefixes: "cluster.key- cluster.tls- cluster.insecure web.config. web.roles web.public-health-checks web.cors. " +
			"web.enable-admin-api web.enable-lifecycle"},
		{Title: "Web server", prefixes: "web."},
		{Title: "Storage and retention", prefixes: "storage."},
		{Title: "Object storage and backups", prefixes: "objstore. backup."},
		{Title: "Queries", prefixes: "query. web.search."},
		{Title: "Scraping, rules and alerts", prefixes: "scrape. rules. alertmanager. web.enable-rules-api"},
		{Title: "Remote write, remote read and OTLP", prefixes: "storage.remote. web.enable-remote-write-receiver web.remote-write-receiver. web.enable-otlp-receiver"},
		{Title: "Accepted for compatibility with Prometheus", prefixes: "storage.tsdb.no-lockfile storage.tsdb.head-chunks- storage.tsdb.delay-compact-"},
		{Title: otherFlags},
	}
}

// groupFlags returns the groups that have visible flags.
func groupFlags(flags []*kingpin.FlagModel) []flagGroup {
	groups := flagGroups()
	for _, f := range flags {
		if f.Hidden {
			continue
		}
		best, longest := len(groups)-1, 0
		for i, g := range groups {
			for prefix := range strings.FieldsSeq(g.prefixes) {
				if strings.HasPrefix(f.Name, prefix) && len(prefix) > longest {
					best, longest = i, len(prefix)
				}
			}
		}
		groups[best].Flags = append(groups[best].Flags, f)
	}
	return slices.DeleteFunc(groups, func(g flagGroup) bool { return len(g.Flags) == 0 })
}

// groupedUsage puts each description below its flag, because long names leave no room beside them.
const groupedUsage = `usage: {{.App.Name}} [<flags>]
       {{.App.Name}} <command> [<flags>]

{{.App.Help|Wrap 0}}
{{CommandsHelp}}
The following flags are those of the server.
{{range .Context.Flags|GroupFlags}}
{{.Title}}:
{{range .Flags}}  {{FormatFlag false .}}
{{.Help|Wrap 6}}{{end}}{{end}}`

// useGroupedHelp makes --help list the commands by job, and the flags of app by subject.
func useGroupedHelp(app *kingpin.Application) {
	app.UsageFuncs(template.FuncMap{"GroupFlags": groupFlags, "CommandsHelp": commandsHelp}).UsageTemplate(groupedUsage)
}
