// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// SkippedRuleFiles returns the warnings that Read gives about rule files, for a configuration file
// that need not be fit for a push. The patterns of its rule_files, and the files that it uses, are
// paths on this machine.
func SkippedRuleFiles(file string, ruleFiles, used []string) []string {
	nameOf := func(p string) string { // Like a push, the warnings prefer relative names.
		relative, err := filepath.Rel(filepath.Dir(file), p)
		if err == nil && filepath.IsLocal(relative) {
			return relative
		}
		absolute, _ := filepath.Abs(p) // The empty name matches no file.
		return absolute
	}
	glob := func(pattern string) ([]string, error) {
		if !filepath.IsAbs(pattern) {
			return directory(filepath.Dir(file)).glob(pattern)
		}
		return filepath.Glob(pattern)
	}
	files := Bundle{}
	for _, p := range used {
		files[nameOf(p)] = nil
	}
	owner := nameOf(file)
	files[owner], _ = os.ReadFile(file) // Without the text, a warning only lacks its line number.
	var patterns []namedPattern
	for _, p := range ruleFiles {
		patterns = append(patterns, namedPattern{owner: owner, setting: "rule_files", text: nameOf(p), name: nameOf(p)})
	}
	return nearMisses(patterns, files, glob)
}

// otherExtension maps each extension of YAML files to the other one.
var otherExtension = map[string]string{".yml": ".yaml", ".yaml": ".yml"}

var (
	// ruleFileLike includes the extension that Notepad adds.
	ruleFileLike = regexp.MustCompile(`(?i)\.(ya?ml(\.txt)?|rules)$`)
	testOrHidden = regexp.MustCompile(`(?i)(^|[/._-])tests?[/._-]|/\.`)
)

// nearMisses returns a warning for each pattern that leaves out files only because they have the
// other extension of YAML files, and for each folder of rules that has other unused rule files.
func nearMisses(patterns []namedPattern, files Bundle, glob func(string) ([]string, error)) (warnings []string) {
	reported := map[string]bool{}
	leftOut := func(pattern string) []string {
		names, _ := glob(pattern) // The pattern is valid.
		return slices.DeleteFunc(names, func(name string) bool {
			_, included := files[name]
			wasReported := reported[name]
			reported[name] = true
			return included || wasReported
		})
	}
	for _, p := range patterns {
		extension := path.Ext(p.name)
		other, isYAML := otherExtension[extension]
		if !isYAML {
			continue
		}
		missed := leftOut(strings.TrimSuffix(p.name, extension) + other)
		if len(missed) > 0 {
			warnings = append(warnings, fmt.Sprintf("%s: %s leaves out %s; change the extension to %s, or add the pattern %s",
				place(p.owner, files[p.owner], p.text), p.text, strings.Join(missed, ", "), extension, strings.TrimSuffix(p.text, extension)+other))
		}
	}
	for _, p := range patterns {
		folder := path.Dir(p.name)
		if p.setting != "rule_files" || folder == "." || !strings.HasPrefix(path.Base(p.name), "*") {
			continue
		}
		missed := slices.DeleteFunc(slices.Concat(leftOut(folder+"/*"), leftOut(folder+"/*/*")), func(name string) bool {
			return !ruleFileLike.MatchString(name) || testOrHidden.MatchString(name)
		})
		if len(missed) > 0 {
			warnings = append(warnings, fmt.Sprintf("%s: %s leaves out %s; rename or move them if they hold rules",
				place(p.owner, files[p.owner], p.text), p.text, strings.Join(missed, ", ")))
		}
	}
	return warnings
}
