// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v2"

	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// recordEnv is the environment variable that makes TestSurface record testdata/NAME/surface.json.
// Its value is the release name.
const recordEnv = "DEUCALION_RECORD_SURFACE"

// surface is the part of a release that users' scripts, dashboards and alert routes depend on.
// Later versions may add to it, but may not remove or change anything.
type surface struct {
	Flags    map[string]string   `json:"flags"`    // Default values by flag name.
	Commands map[string][]string `json:"commands"` // Flags by subcommand.
	Metrics  map[string][]string `json:"metrics"`  // Label names by metric name.
	API      map[string][]string `json:"api"`      // Parameters by method and path.
	Alerts   map[string][]string `json:"alerts"`   // Label names by alert name.
	// Fields and their types by response, file or Go type.
	JSON map[string][]string `json:"json"`
}

// testFlags lists the flags that these tests set, so the node does not report their defaults.
var testFlags = []string{
	"config.file", "storage.tsdb.path", "web.listen-address", "cluster.listen-address",
	"cluster.bootstrap-expect", "node.id", "objstore.config-file", "web.enable-admin-api",
}

// changedDefaults has the current value of each flag whose released default was changed on purpose.
// Each needs a step in the upgrade notes of the changelog.
var changedDefaults = map[string]string{}

// withdrawn lists the released names that were removed on purpose, as TestSurface would report
// them. Each needs a line in the changelog.
var withdrawn = []string{
	"JSON of GET /cluster: .data.nodes[].scrape_state.makes_up bool",
	"JSON of schema of /cluster: .data.nodes[].scrape_state.makes_up boolean",
}

// startSurfaceNode starts a node that uses most features, and returns a function that collects the
// node's current surface.
func startSurfaceNode(t *testing.T) (collect func() surface) {
	t.Helper()
	dir := t.TempDir()
	mux := http.NewServeMux()
	mux.HandleFunc("/metrics", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		fmt.Fprint(w, "# HELP scraped A gauge.\n# TYPE scraped gauge\nscraped 1\n")
	})
	target := httptest.NewServer(mux)
	t.Cleanup(target.Close)
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	rules := file("rules.yml", "groups: [{name: g, rules: [{alert: A, expr: vector(1)}, {record: r, expr: up}]}]")
	bucket := file("bucket.yml", fmt.Sprintf("type: FILESYSTEM\nconfig: {directory: %q}\n", filepath.Join(dir, "bucket")))
	at := target.Listener.Addr()
	config := file("all.yml", fmt.Sprintf(`
global: {scrape_interval: 200ms, scrape_timeout: 100ms, evaluation_interval: 200ms, external_labels: {cluster: a}}
rule_files: [%q]
alerting: {alertmanagers: [{static_configs: [{targets: ['%s']}]}]}
remote_write: [{name: r, url: 'http://%s'}]
scrape_configs: [{job_name: s, static_configs: [{targets: ['%s']}]}, {job_name: h, http_sd_configs: [{url: 'http://%s'}]}]
`, rules, at, at, at, at))
	s := harness.Prepare(t, local.ClusterOptions{Dir: dir, Nodes: 1, Flags: []string{
		"--config.file=" + config, "--objstore.config-file=" + bucket,
	}}).Nodes[0]
	s.RemoveFlag("--cluster.key-file")
	s.RemoveFlag(receiverOn)
	start(t, s)
	c := s.Client()
	t.Cleanup(c.Close)
	// The flags must have their defaults, but some fields appear only with a receiver.
	flags := flagsOf(t, c)
	require.NoError(t, s.Stop())
	s.AddFlags(receiverOn)
	start(t, s)
	require.NoError(t, c.Delete(t.Context(), map[string][]string{"match[]": {"none"}}))
	require.NoError(t, c.Clean(t.Context()))
	_, err := c.Snapshot(t.Context())
	require.NoError(t, err)
	_ = digest(t, c, s.Name)
	commands, alerts, fields := commandsOf(t), shippedAlerts(t), declaredFields(t)
	maps.Copy(fields, membershipFields(t))
	fields["schema of /cluster"] = clusterSchemaFields(t, c)
	return func() surface {
		maps.Copy(fields, adminFields(t, c))
		maps.Copy(fields, responseFields(t, c))
		return surface{flags, commands, metricsOf(t, c), apiOf(t, c), alerts, fields}
	}
}

var (
	// commandLine matches a command in the main help, or in that of a group such as "deucalion config".
	commandLine = regexp.MustCompile(`(?m)^  ([a-z][a-z-]*) +[a-z]`)
	flagLine    = regexp.MustCompile(`(?m)^ {2,6}(?:-\w, )?(--[\w.\[\]-]+)`)
)

// commandsOf returns the flags that the help of each subcommand lists.
func commandsOf(t *testing.T) map[string][]string {
	t.Helper()
	// These belong to commands that also run by themselves, whose help has no list of subcommands.
	names := []string{"backup list", "backup verify", "backup delete", "metric-usage drop-rules"}
	for _, m := range commandLine.FindAllStringSubmatch(runCommand(t, "--help"), -1) {
		names = append(names, m[1])
		_, group, _ := strings.Cut(runCommand(t, m[1], "--help"), "Commands (each has its own --help):")
		for _, sub := range commandLine.FindAllStringSubmatch(group, -1) {
			names = append(names, m[1]+" "+sub[1])
		}
	}
	out := map[string][]string{}
	for _, name := range names {
		for _, m := range flagLine.FindAllStringSubmatch(runCommand(t, append(strings.Fields(name), "--help")...), -1) {
			out[name] = append(out[name], m[1])
		}
	}
	return out
}

// shippedAlerts returns the labels of the alerts in deploy/prometheus. Alertmanager routes and
// silences match on them and on the names.
func shippedAlerts(t *testing.T) map[string][]string {
	t.Helper()
	files, err := filepath.Glob("../../deploy/prometheus/*.yml")
	require.NoError(t, err)
	out := map[string][]string{}
	for _, name := range files {
		b, err := os.ReadFile(name)
		require.NoError(t, err)
		var file struct {
			Groups []struct {
				Rules []struct {
					Alert  string
					Labels map[string]string
				}
			}
		}
		require.NoError(t, yaml.Unmarshal(b, &file), name)
		for _, group := range file.Groups {
			for _, rule := range group.Rules {
				if rule.Alert != "" {
					out[rule.Alert] = slices.Sorted(maps.Keys(rule.Labels))
				}
			}
		}
	}
	return out
}

func flagsOf(t *testing.T, c *client.Client) (flags map[string]string) {
	t.Helper()
	require.NoError(t, c.Data(t.Context(), "/api/v1/status/flags", nil, &flags))
	maps.DeleteFunc(flags, func(name, _ string) bool { return slices.Contains(testFlags, name) })
	return flags
}

func metricsOf(t *testing.T, c *client.Client) map[string][]string {
	t.Helper()
	resp, err := c.Get(t.Context(), "/metrics", nil)
	require.NoError(t, err)
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(bytes.NewReader(resp.Body))
	require.NoError(t, err)
	out := map[string][]string{}
	for name, f := range families {
		if !strings.HasPrefix(name, "deucalion_") && !strings.HasPrefix(name, "prometheus_") {
			continue // Metrics of the Go runtime and of libraries.
		}
		if strings.HasPrefix(name, "prometheus_sd_") || strings.HasPrefix(name, "prometheus_treecache_") {
			continue // The tests may be built without service discovery.
		}
		out[name] = []string{}
		for _, l := range f.Metric[0].Label {
			out[name] = append(out[name], l.GetName())
		}
	}
	return out
}

func apiOf(t *testing.T, c *client.Client) map[string][]string {
	t.Helper()
	resp, err := c.Get(t.Context(), "/api/v1/openapi.yaml", nil)
	require.NoError(t, err)
	var doc struct {
		Paths map[string]map[string]struct{ Parameters []struct{ Name string } }
	}
	require.NoError(t, yaml.Unmarshal(resp.Body, &doc))
	out := map[string][]string{}
	for path, methods := range doc.Paths {
		for method, m := range methods {
			key := strings.ToUpper(method) + " " + path
			out[key] = []string{}
			for _, p := range m.Parameters {
				out[key] = append(out[key], p.Name)
			}
		}
	}
	return out
}

// TestSurface checks that this version still offers the surface of the last release.
func TestSurface(t *testing.T) {
	collect := startSurfaceNode(t)
	var want surface
	readJSON(t, filepath.Join("testdata", recordings[framework.LastRelease], "surface"), &want)
	require.Greater(t, min(len(want.Flags), len(want.Metrics), len(want.API)), 20)
	// Some metrics and fields appear only after the first scrape, rule evaluation or notification.
	harness.Await(t, deadline, "the released surface", func(context.Context) error {
		missing := slices.DeleteFunc(want.missingFrom(collect()), func(name string) bool { return slices.Contains(withdrawn, name) })
		if len(missing) > 0 {
			return fmt.Errorf("released, but removed or changed:\n%s", strings.Join(missing, "\n"))
		}
		return nil
	})
	// Record last, because the check above has waited for those metrics and fields to appear.
	release := os.Getenv(recordEnv)
	if release != "" {
		collect().record(t, release)
	}
}

// record writes the surface of a release. It never replaces an earlier recording.
func (want surface) record(t *testing.T, release string) {
	t.Helper()
	file := filepath.Join("testdata", release, "surface.json")
	require.NoFileExists(t, file)
	b, err := json.MarshalIndent(want, "", " ")
	require.NoError(t, err)
	require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o777))
	require.NoError(t, os.WriteFile(file, append(b, '\n'), 0o666))
}

// missingFrom returns the parts of want that got lacks or has changed.
func (want surface) missingFrom(got surface) (out []string) {
	for name, value := range want.Flags {
		value = cmp.Or(changedDefaults[name], value)
		if now, ok := got.Flags[name]; !ok || now != value {
			out = append(out, fmt.Sprintf("--%s=%s, now %q", name, value, now))
		}
	}
	for kind, pair := range map[string][2]map[string][]string{
		"command": {want.Commands, got.Commands},
		"metric":  {want.Metrics, got.Metrics},
		"route":   {want.API, got.API},
		"alert":   {want.Alerts, got.Alerts},
		"JSON of": {want.JSON, got.JSON},
	} {
		for name, parts := range pair[0] {
			now, ok := pair[1][name]
			if !ok {
				out = append(out, fmt.Sprintf("%s %s", kind, name))
				continue
			}
			for _, part := range parts {
				if !slices.Contains(now, part) {
					out = append(out, fmt.Sprintf("%s %s: %s", kind, name, part))
				}
			}
		}
	}
	slices.Sort(out)
	return out
}
