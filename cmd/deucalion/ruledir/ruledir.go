// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package ruledir reads and writes a directory of rule files for "deucalion rules".
//
// A sync deletes the groups that the directory lacks, so Read fails on anything that it
// cannot read instead of skipping it.
package ruledir

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
	"github.com/deucaliondb/deucalion/query/syntax"
)

// Extensions lists the file name extensions of rule files.
var Extensions = []string{".yml", ".yaml", ".rules"}

// Contents holds the rule files of a directory.
type Contents struct {
	Groups []rulestore.Group
	// Files maps each namespace to the path of its file.
	Files map[string]string
	// Ignored lists the files that have none of the Extensions.
	Ignored []string
	// Tests maps the path of each promtool test file to the namespace of a rule file at that path.
	Tests map[string]string

	ruleless     []subdirectory
	ignoredNames []string // The paths of Ignored within the top directory.
}

// subdirectory is a directory without a rule file at any depth.
type subdirectory struct {
	name  string // The path within the top directory.
	empty bool   // It has not even a hidden file, like a missing submodule or an unused mount point.
}

// Emptied returns the subdirectory without rule files from which the file of a namespace may be
// missing, or "" if there is none. An entirely empty directory counts for every namespace, because
// its files may have named their own.
func (c *Contents) Emptied(namespace string) (dir string) {
	if c.Files[namespace] != "" {
		return ""
	}
	for _, d := range c.ruleless {
		if strings.HasPrefix(namespace, d.name+"/") {
			return d.name
		}
		if d.empty {
			dir = d.name
		}
	}
	return dir
}

// Misnamed returns the ignored file that would hold a namespace if it had another extension, such as
// "team.yml.txt", or the test file that has taken the place of its rule file. It returns "" if there
// is none or the namespace has a file.
func (c *Contents) Misnamed(namespace string) string {
	if c.Files[namespace] != "" {
		return ""
	}
	for file, name := range c.Tests {
		if name == namespace {
			return file
		}
	}
	for i, name := range c.ignoredNames {
		if strings.HasPrefix(name+".", namespace+".") {
			return c.Ignored[i]
		}
	}
	return ""
}

// Read reads and validates the rule files in dir and its subdirectories. The namespace of a
// file is its path within dir without the extension, unless the file names another. Read
// follows symbolic links and skips names that start with a dot. The error lists all invalid files.
func Read(dir string) (*Contents, error) {
	info, err := os.Stat(dir)
	if err != nil {
		return nil, err
	}
	if !info.IsDir() {
		return nil, fmt.Errorf("%s is not a directory", dir)
	}
	// The server decides which experimental syntax is allowed.
	r := reader{Contents{Files: map[string]string{}, Tests: map[string]string{}}, syntax.NewParser(parser.Options{
		EnableExperimentalFunctions: true,
		EnableBinopFillModifiers:    true,
		EnableUnquotedUTF8Names:     true,
	})}
	if err := r.readDir(dir, "", []os.FileInfo{info}); err != nil {
		return nil, err
	}
	return &r.Contents, nil
}

type reader struct {
	Contents
	parser parser.Parser
}

// readDir reads dir, whose path within the top directory is relative. parents ends with dir.
func (r *reader) readDir(dir, relative string, parents []os.FileInfo) error {
	entries, err := list(dir)
	errs, filesBefore := []error{err}, len(r.Files)
	for _, base := range slices.Sorted(maps.Keys(entries)) {
		if strings.HasPrefix(base, ".") {
			continue
		}
		file, name := entries[base], path.Join(relative, base)
		info, err := os.Stat(file)
		switch {
		case err != nil:
		case slices.ContainsFunc(parents, func(p os.FileInfo) bool { return os.SameFile(p, info) }):
			err = fmt.Errorf("%s: the symbolic link forms a loop", file)
		case info.IsDir():
			err = r.readDir(file, name, append(parents, info))
		case !slices.Contains(Extensions, strings.ToLower(path.Ext(name))):
			r.Ignored, r.ignoredNames = append(r.Ignored, file), append(r.ignoredNames, name)
		case !info.Mode().IsRegular() || info.Size() > rulestore.MaxTotalBytes:
			err = fmt.Errorf("%s: not a regular file of at most %d bytes", file, rulestore.MaxTotalBytes)
		default:
			err = r.readFile(file, strings.TrimSuffix(name, path.Ext(name)))
		}
		errs = append(errs, err)
	}
	if relative != "" && len(r.Files) == filesBefore {
		r.ruleless = append(r.ruleless, subdirectory{name: relative, empty: len(entries) == 0})
	}
	return errors.Join(errs...)
}

// versionLink is the symbolic link that Kubernetes switches to update a ConfigMap volume.
const versionLink = "..data"

// list returns the paths of the entries of dir by name. In a ConfigMap volume, it lists one version
// instead of the links into it, which are updated later, and adds whatever is mounted beside them.
func list(dir string) (map[string]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	paths := map[string]string{}
	isVolume := slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() == versionLink })
	if isVolume {
		if paths, err = listVersion(filepath.Join(dir, versionLink)); err != nil {
			return nil, err
		}
	}
	for _, e := range entries {
		file := filepath.Join(dir, e.Name())
		target, _ := os.Readlink(file) // "" for other files.
		fromKubelet := strings.HasPrefix(e.Name(), "..") || target == filepath.Join(versionLink, e.Name())
		if !isVolume || !fromKubelet {
			paths[e.Name()] = file
		}
	}
	return paths, nil
}

func listVersion(link string) (map[string]string, error) {
	version, err := filepath.EvalSymlinks(link)
	if err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(version)
	if err != nil {
		return nil, err
	}
	// A replaced version is deleted file by file, so its listing may be incomplete.
	if now, _ := filepath.EvalSymlinks(link); now != version {
		return nil, fmt.Errorf("%s was updated while it was being read; try again", filepath.Dir(link))
	}
	paths := map[string]string{}
	for _, e := range entries {
		paths[e.Name()] = filepath.Join(version, e.Name())
	}
	return paths, nil
}

func (r *reader) readFile(file, name string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	namespace, groups, err := rulestore.ParseFile(name, text)
	if err != nil && IsTestFile(text) {
		r.Tests[file] = name
		return nil
	}
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	if other, ok := r.Files[namespace]; ok {
		return fmt.Errorf("%s and %s both have the namespace %q; merge them or rename one", other, file, namespace)
	}
	r.Files[namespace] = file
	var errs []error
	for _, g := range groups {
		if len(g.Rules) == 0 { // An explicit "rules: []" is valid, but is not stored.
			continue
		}
		if err := g.Validate(model.UTF8Validation, r.parser); err != nil {
			errs = append(errs, fmt.Errorf("%s: group %q: %w", file, g.Name, err))
		}
		r.Groups = append(r.Groups, g)
	}
	return errors.Join(errs...)
}
