// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruledir_test

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/ruledir"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

const valid = "groups:\n- name: größe\n  rules:\n  - record: a\n    expr: |\n      sum(\n        up)\n"

// directory creates the given files. A content that starts with "->" makes a symbolic link.
func directory(t *testing.T, files map[string]string) string {
	dir := t.TempDir()
	for name, content := range files {
		path := filepath.Join(dir, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
		if target, ok := strings.CutPrefix(content, "->"); ok {
			require.NoError(t, os.Symlink(target, path))
		} else {
			require.NoError(t, os.WriteFile(path, []byte(content), 0o644))
		}
	}
	return dir
}

func utf16Text(order binary.AppendByteOrder, s string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + s)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

func TestRead(t *testing.T) {
	crlf := strings.ReplaceAll(valid, "\n", "\r\n")
	for name, c := range map[string]struct {
		files      map[string]string
		namespaces []string
	}{
		"names": {map[string]string{
			"a.rules.yml": valid, "b.YAML": "---\n" + valid + "---\n", "c.rules": "namespace: other\n" + valid, "team/a.yml": valid,
			"none.yml": "groups: [{name: empty, rules: []}]", "later.yml": "# later\ngroups: []\n", ".git/x.yml": "?", ".#a.yml": "->gone", "README.md": "?",
		}, []string{"a.rules", "b", "other", "team/a"}},
		"encodings": {map[string]string{
			"be.yml": utf16Text(binary.BigEndian, valid), "bom.yml": "\ufeff" + crlf, "le.yml": utf16Text(binary.LittleEndian, crlf),
		}, []string{"be", "bom", "le"}},
		// The kubelet has switched ..data, but has not yet updated the links beside it.
		"ConfigMap": {map[string]string{
			"..1/old.yml": valid, "..2/a.yml": valid, "..2/new.yml": valid, "..data": "->..2", "a.yml": "->..data/a.yml", "old.yml": "->..data/old.yml",
		}, []string{"a", "new"}},
		"mounts in a ConfigMap": {map[string]string{
			"..1/a.yml": valid, "..data": "->..1", "a.yml": "->..data/a.yml", "subpath.yml": valid,
			"team/..2/new.yml": valid, "team/..data": "->..2", "team/old.yml": "->..data/old.yml",
		}, []string{"a", "subpath", "team/new"}},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := ruledir.Read(directory(t, c.files))
			require.NoError(t, err)
			require.Len(t, got.Groups, len(c.namespaces))
			for i, g := range got.Groups {
				want := rulestore.Group{
					ID:    rulestore.ID{Namespace: c.namespaces[i], Name: "größe"},
					Rules: []rulestore.Rule{{Record: "a", Expr: "sum(\n  up)\n"}},
				}
				require.True(t, want.Equal(g), "%s: %s", g.ID, g.YAML())
			}
		})
	}
}

// A sync would delete the stored groups that a half-written file lacks.
func TestReadRejectsHalfWrittenFiles(t *testing.T) {
	const (
		empty    = `the file is empty or has only comments; complete the file, or write "groups: []"`
		noGroups = `line 1: the file has no list of groups; complete the file, or write "groups: []"`
		noRules  = `group "h" has no list of rules; complete the file, or write "rules: []"`
	)
	for text, want := range map[string]string{
		" \n":                           empty,
		"\ufeff":                        empty,
		"# generated\n":                 empty,
		"---\n":                         empty,
		"null":                          empty,
		"{}":                            noGroups,
		"namespace: a\n":                noGroups,
		"groups:\n":                     noGroups,
		`{"groups": null}`:              noGroups,
		"groups:\n-":                    "line 2: expected a rule group",
		valid + "- name: h\n":           "line 8: " + noRules,
		valid + "- name: h\n  rules:\n": "line 9: " + noRules,
		`{"groups": [{"name": "h"}]}`:   "line 1: " + noRules,
	} {
		_, err := ruledir.Read(directory(t, map[string]string{"a.yml": text, "b.yml": valid}))
		require.ErrorContains(t, err, "a.yml: "+want, "%q", text)
	}
}

func TestReadFails(t *testing.T) {
	for want, files := range map[string]map[string]string{
		`b.yml: group "größe": line 5: rule 1`: {"a.yml": valid, "b.yml": strings.Replace(valid, "up)", "up", 1)},
		`both have the namespace "a"`:          {"a.yml": valid, "a.yaml": valid},
		`both have the namespace "b"`:          {"a.yml": "namespace: b\n" + valid, "b.yml": valid},
		"line 8: the file has a second group":  {"a.yml": valid + strings.TrimPrefix(valid, "groups:\n")},
		"only one YAML document":               {"a.yml": valid + "---\n" + valid},
		`"apiVersion" (also kind, spec)`:       {"a.yml": "{apiVersion: v1, kind: PrometheusRule, spec: {groups: []}}"},
		`unknown field "scrape_configs"`:       {"prometheus.yml": "scrape_configs: []"},
		"a.yml: the file is empty":             {"a.yml": ""},
		"a.yml: no such file":                  {"a.yml": "->gone"},
		"team: no such file":                   {"a.yml": valid, "team": "->gone"},
		"..1: no such file":                    {"a.yml": valid, "team/..data": "->..1"},
		"forms a loop":                         {"team/up": "->.."},
		"UTF-8":                                {"a.yml": strings.Replace(valid, "öß", "\xf6\xdf", 1)},
	} {
		_, err := ruledir.Read(directory(t, files))
		require.ErrorContains(t, err, want)
	}
	_, err := ruledir.Read(filepath.Join(t.TempDir(), "typo"))
	require.ErrorIs(t, err, os.ErrNotExist)
}

func TestEmptied(t *testing.T) {
	dir := directory(t, map[string]string{"team/a.yml": valid, "team/vendor/.git": "", "docs/README.md": ""})
	got, err := ruledir.Read(dir)
	require.NoError(t, err)
	for namespace, want := range map[string]string{"team/vendor/x/y": "team/vendor", "docs/a": "docs", "team/b": "", "docs2/a": "", "own": ""} {
		require.Equal(t, want, got.Emptied(namespace), namespace)
	}
	require.NoError(t, os.Mkdir(filepath.Join(dir, "mount"), 0o755))
	got, err = ruledir.Read(dir)
	require.NoError(t, err)
	require.Equal(t, "mount", got.Emptied("own"))
	require.Empty(t, got.Emptied("team/a"))
}

func TestMisnamedFile(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"team.yml.txt", "kept.yml", "kept.yml.orig"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte("groups: []"), 0o666))
	}
	c, err := ruledir.Read(dir)
	require.NoError(t, err)
	require.Equal(t, filepath.Join(dir, "team.yml.txt"), c.Misnamed("team"))
	require.Empty(t, c.Misnamed("kept")+c.Misnamed("tea"))
}

func TestOnlyTestFilesAreSkipped(t *testing.T) {
	const test = "rule_files: [a.yml]\ntests:\n- alert_rule_test: [{alertname: A}]\n"
	dir := directory(t, map[string]string{"a_test.yml": valid, "b.yml": test, "c.test.yml": utf16Text(binary.LittleEndian, test)})
	got, err := ruledir.Read(dir)
	require.NoError(t, err)
	require.Len(t, got.Groups, 1)
	require.Len(t, got.Tests, 2)
	require.Equal(t, filepath.Join(dir, "b.yml"), got.Misnamed("b"))
	require.Empty(t, got.Misnamed("c"))

	list := strings.TrimPrefix(valid, "groups")
	for _, text := range []string{
		"", "tests: []", "rule_files: [a.yml]", "group" + list, "tests" + list, "rule_files: [a.yml]\ntests" + list,
		test + valid, test + "group" + list, test + "---\n" + valid,
	} {
		_, err := ruledir.Read(directory(t, map[string]string{"a_test.yml": text}))
		require.Error(t, err, text)
	}
}

func TestWriteRoundTrips(t *testing.T) {
	var groups []rulestore.Group
	for _, namespace := range []string{"a", "a.yml/b", "team/db", "../up", "/up", ".hidden", "a//b", `="<b>: ü`, strings.Repeat("n", 255)} {
		for _, text := range []string{"yes", " a\n---\n\x1b", "a\nb\n"} {
			groups = append(groups, rulestore.Group{
				ID:    rulestore.ID{Namespace: namespace, Name: strings.Repeat("#", len(text))},
				Rules: []rulestore.Rule{{Alert: "A", Expr: "up", Annotations: map[string]string{"text": text}}},
			})
		}
	}
	dir := filepath.Join(t.TempDir(), "new")
	require.NoError(t, ruledir.Write(dir, groups))
	got, err := ruledir.Read(dir)
	require.NoError(t, err)
	require.Zero(t, rulestore.Diff(got.Groups, groups))
	require.FileExists(t, filepath.Join(dir, "team/db.yml"))
	require.ErrorContains(t, ruledir.Write(dir, groups), "not empty")
}
