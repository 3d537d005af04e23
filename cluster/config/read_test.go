// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"unicode/utf16"

	common "github.com/prometheus/common/config"
	"github.com/stretchr/testify/require"
)

type texts map[string]string

func (files texts) bundle() Bundle {
	b := Bundle{}
	for name, text := range files {
		b[name] = []byte(text)
	}
	return b
}

// dir writes the files to a directory whose name is not a valid pattern.
func (files texts) dir(t *testing.T) string {
	dir := filepath.Join(t.TempDir(), "my [config")
	for name, text := range files {
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	return dir
}

func TestReadTakesExactlyTheNamedFiles(t *testing.T) {
	named := texts{
		MainFile: `
global: {external_labels: {ca_file: notes.txt}, query_log_file: /var/log/queries}
rule_files: [rules/*.yml, "teams/d?/alerts.yml", ./rules/../extra.yml, /etc/local-rules/*.yml, none/*.yml]
scrape_config_files: [jobs/*.yml]
scrape_configs:
- job_name: a
  params: {password_file: [notes.txt]}
  basic_auth: {username: u, password_file: secrets/a}
  tls_config: {ca_file: /etc/ssl/ca.pem}
  http_headers: {X-Key: {files: [secrets/header]}}
  file_sd_configs: [{files: [targets/*.json, /var/lib/targets.json]}]
alerting: {alertmanagers: [{file_sd_configs: [{files: [am.yml]}]}]}
remote_write: [{url: "http://x", authorization: {credentials_file: secrets/token}}]
`,
		"jobs/b.yml":  "scrape_configs: [{job_name: b, tls_config: {ca_file: ../ca.pem}, file_sd_configs: [{files: [b/*.yml]}]}]",
		"rules/a.yml": "", "teams/db/alerts.yml": "", "extra.yml": "", "am.yml": "", "ca.pem": "\x00\xff", "jobs/b/t.yml": "",
		"secrets/a": "a", "secrets/header": "h", "secrets/token": "t", "targets/t.json": "[]",
	}
	dir := named.dir(t)
	for _, other := range []string{"notes.txt", "web.yml", "rules/a.yml~", "secrets/unused", "targets/t.yml"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, other), nil, 0o644))
	}
	b, warnings, err := Read(dir)
	require.NoError(t, err)
	require.Equal(t, named.bundle(), b)
	require.Equal(t, []string{"prometheus.yml: line 3: no file matches none/*.yml"}, warnings)
	require.NoError(t, b.Validate())

	b["web.yml"] = nil
	require.EqualError(t, b.Validate(), "prometheus.yml does not name the file web.yml")
}

func TestReadFollowsLinksOnlyWithinTheDirectory(t *testing.T) {
	dir := texts{MainFile: "\nrule_files: [rules/*.yml]", "..data/rules/a.yml": "a", "../private": "key"}.dir(t)
	require.NoError(t, os.Symlink("..data/rules", filepath.Join(dir, "rules")))
	link := filepath.Join(t.TempDir(), "link")
	require.NoError(t, os.Symlink(dir, link))
	b, _, err := Read(link)
	require.NoError(t, err)
	require.Equal(t, "a", string(b["rules/a.yml"]))

	other := filepath.Join(dir, "rules/b.yml")
	require.NoError(t, os.Symlink(filepath.Join(dir, "../private"), other))
	_, _, err = Read(dir)
	require.ErrorContains(t, err, "prometheus.yml: line 2: rules/b.yml: a symbolic link leaves the configuration directory")

	require.NoError(t, os.Remove(other))
	require.NoError(t, syscall.Mkfifo(other, 0o600))
	_, _, err = Read(dir)
	require.ErrorContains(t, err, "rules/b.yml: not a regular file")

	_, _, err = Read(filepath.Join(dir, MainFile))
	require.ErrorContains(t, err, "name the directory that has prometheus.yml")
}

func TestErrorsNameFileAndLineButNoSecret(t *testing.T) {
	const job = "scrape_configs:\n- job_name: a\n"
	for _, c := range []struct{ main, jobs, want string }{
		{main: "global:\n  scrape_intervall: 1s", want: `^prometheus.yml: .*\n  line 2: field scrape_intervall`},
		{main: "# Jobs\nglobal:\n  scrape_interval: fast\n" + job, want: `^prometheus.yml: line 3: not a valid duration`},
		{main: job + "- job_name: b\n- job_name: a\n- job_name: c", want: `^prometheus.yml: line 4: found multiple`},
		{main: "global:\n\tscrape_interval: 1s", want: `line 2 is indented with a tab`},
		{main: "# ../a.yml\nrule_files:\n- ../a.yml", want: `^prometheus.yml: line 3: ../a.yml leaves the configuration directory`},
		{main: "rule_files: [a/../../*.yml]", want: `leaves the configuration directory`},
		{main: "rule_files: ['[']", want: `^prometheus.yml: line 1: syntax error in pattern`},
		{main: job + "  tls_config:\n    ca_file: ca.pem", want: `^prometheus.yml: line 4: ca.pem: no such file`},
		{main: "global: {query_log_file: q.log}", want: `^prometheus.yml: line 1: the log file q.log needs an absolute path`},
		{jobs: job + "  scrape_interval: 1s\n  scrape_timeout: 2s\n", want: `^jobs/a.yml: line 4: scrape timeout greater`},
		{jobs: job + "  tls_config: {ca_file: ../../ca.pem}", want: `^jobs/a.yml: line 3: ../../ca.pem leaves`},
		{main: job + "  basic_auth: hunter2", want: `line 3: cannot unmarshal`},
		{main: job + "  basic_auth: {password:hunter2}", want: `line 3: field password:<secret> not found`},
		{main: job + "  basic_auth: {password: *hunter2}", want: `line 3: .*unknown anchor`},
		{main: "remote_write:\n- url: http://u:hunter2%@x", want: `line 2: .*percent-encoded`},
	} {
		if c.jobs != "" {
			c.main = "scrape_config_files: [jobs/*.yml]"
		}
		_, _, err := Read(texts{MainFile: c.main, "jobs/a.yml": c.jobs}.dir(t))
		require.Error(t, err, c.want)
		require.Regexp(t, c.want, err.Error())
		require.NotContains(t, err.Error(), "hunter")
		require.NotContains(t, err.Error(), "my [config")
	}
	_, _, err := Read(t.TempDir())
	require.EqualError(t, err, "prometheus.yml: no such file or directory")
}

func TestPathsThatPrometheusDoesNotResolveMustBeAbsolute(t *testing.T) {
	const (
		job = "scrape_configs:\n- job_name: a\n  oauth2: {client_id: a, token_url: 'http://x', " +
			"grant_type: 'urn:ietf:params:oauth:grant-type:jwt-bearer', client_certificate_key_file: %s}"
		write = "remote_write:\n- url: http://x\n  "
		id    = "00000000-0000-0000-0000-000000000000"
	)
	for _, c := range []struct{ file, text, setting string }{
		{MainFile, job, "client_certificate_key_file"},
		{"jobs.yml", job, "client_certificate_key_file"},
		{MainFile, write + "google_iam: {credentials_file: %s}", "credentials_file"},
		{MainFile, write + "azuread: {workload_identity: {client_id: " + id + ", tenant_id: " + id + ", token_file_path: %s}}", "token_file_path"},
	} {
		files := texts{MainFile: "scrape_config_files: [jobs.yml]"}
		files[c.file] = fmt.Sprintf(c.text, "/etc/secret")
		_, _, err := Read(files.dir(t))
		require.NoError(t, err)

		want := c.file + ": line 3: " + c.setting + " needs an absolute path"
		files[c.file] = fmt.Sprintf(c.text, "secret")
		_, _, err = Read(files.dir(t))
		require.ErrorContains(t, err, want, "the file is missing")
		files["secret"] = "key"
		_, _, err = Read(files.dir(t))
		require.ErrorContains(t, err, want)

		// A stored version or a backup may have such a path.
		require.NoError(t, files.bundle().Validate())
		require.NoError(t, files.bundle().write(t.TempDir()))
	}
}

// This struct has the shape of aws_sd_configs, whose package takes minutes to compile.
func TestReferencesUseTheEmbeddedCopyOfSettings(t *testing.T) {
	type discovery struct {
		Parsed            common.TLSConfig `yaml:",inline"`
		*common.BasicAuth `yaml:"-"`
		*common.TLSConfig `yaml:"-"`
	}
	d := discovery{Parsed: common.TLSConfig{CAFile: "ca.pem"}, TLSConfig: &common.TLSConfig{CAFile: "/ca.pem"}}
	found := references(reflect.ValueOf(d), "")
	require.Contains(t, found, reference{setting: "ca_file", path: "/ca.pem", kind: opaqueFile})
	require.NotContains(t, found, reference{setting: "ca_file", path: "ca.pem", kind: opaqueFile})
}

func TestReadWarnsAboutTheOtherExtension(t *testing.T) {
	_, warnings, err := Read(texts{
		MainFile: `
rule_files: [rules/*.yml, both/*.yml, both/*.yaml, any/*.y*ml, one/a.yml]
scrape_config_files: [jobs/*.yaml]`,
		"jobs/a.yaml": "scrape_configs: [{job_name: a, file_sd_configs: [{files: [t/*.yml]}]}]", "jobs/b.yml": "",
		"jobs/t/a.yml": "", "jobs/t/b.yaml": "", "rules/a.yml": "", "rules/b.yaml": "", "rules/c.yaml": "",
		"both/a.yml": "", "both/b.yaml": "", "any/a.yml": "", "any/b.yaml": "", "one/a.yml": "", "one/b.yaml": "",
	}.dir(t))
	require.NoError(t, err)
	require.Equal(t, []string{
		"prometheus.yml: line 2: rules/*.yml leaves out rules/b.yaml, rules/c.yaml; change the extension to .yml, or add the pattern rules/*.yaml",
		"prometheus.yml: line 3: jobs/*.yaml leaves out jobs/b.yml; change the extension to .yaml, or add the pattern jobs/*.yml",
		"jobs/a.yaml: line 1: t/*.yml leaves out jobs/t/b.yaml; change the extension to .yml, or add the pattern t/*.yaml",
	}, warnings)
}

func TestReadWarnsAboutUnusedRuleFiles(t *testing.T) {
	_, warnings, err := Read(texts{
		MainFile: "rule_files: [rules/*.y*ml]", "rules/a.yml": "", "rules/b.yml.txt": "", "rules/C.YML": "", "rules/team/d.yml": "",
		"rules/tests/a.yml": "", "rules/README.md": "", "rules/.old/a.yml": "",
	}.dir(t))
	require.NoError(t, err)
	require.Equal(t, []string{
		"prometheus.yml: line 1: rules/*.y*ml leaves out rules/C.YML, rules/b.yml.txt, rules/team/d.yml; rename or move them if they hold rules",
	}, warnings)
}

func TestFilesAsEditorsSaveThem(t *testing.T) {
	const text = "# Zürich\nrule_files:\n- a.yml\n"
	windows := "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n")
	wide, err := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(windows)))
	require.NoError(t, err)
	for _, main := range []string{text, windows, string(wide), "---\n" + text + "---\n"} {
		want := texts{MainFile: main, "a.yml": "\ufeffgroups: []\r\n"}
		b, _, err := Read(want.dir(t))
		require.NoError(t, err)
		require.Equal(t, want.bundle(), b)
		for _, d := range Diff(texts{MainFile: text, "a.yml": "groups: []"}.bundle(), b) {
			require.Equal(t, "only comments or formatting differ", d.Note)
		}
	}
}

func TestLimits(t *testing.T) {
	const main = "rule_files: [r/*]"
	large := texts{MainFile: main, "r/a": strings.Repeat("#", MaxBytes-len(main))}
	many := texts{MainFile: main}
	for i := range MaxFiles - 1 {
		many[fmt.Sprint("r/", i)] = ""
	}
	for _, files := range []texts{large, many} {
		b, _, err := Read(files.dir(t))
		require.NoError(t, err)
		packed, err := b.Pack()
		require.NoError(t, err)
		unpacked, err := unpack(packed)
		require.NoError(t, err)
		require.True(t, unpacked.Equal(b))

		files["r/one-more"] = "#"
		_, _, err = Read(files.dir(t))
		require.ErrorIs(t, err, errTooLarge)
		require.ErrorIs(t, files.bundle().Validate(), errTooLarge)
		packed, err = files.bundle().Pack()
		require.NoError(t, err)
		_, err = unpack(packed)
		require.ErrorIs(t, err, errTooLarge)
	}
}

func TestValidateRejectsPathsOutsideTheBundle(t *testing.T) {
	for _, name := range []string{"../a", "/etc/a", "a/../../b", "", ".", "a//b", "a\x00", "\xff"} {
		require.ErrorContains(t, texts{MainFile: "", name: ""}.bundle().Validate(), "is not a path within", "%q", name)
	}
	require.ErrorContains(t, texts{MainFile: "", MainFile + "/a": ""}.bundle().Validate(), "both a file and a directory")
}
