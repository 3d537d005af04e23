// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package ruledir reads a directory of rule files for "deucalion rules".
//
// A sync deletes the groups that the directory lacks, so Read fails on anything that it cannot read
// instead of skipping it.
package ruledir

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/deucaliondb/deucalion/internal/query/syntax"
	"github.com/deucaliondb/deucalion/internal/rulegroups"
)

// Extensions lists the file name extensions of rule files.
var Extensions = []string{".yml", ".yaml", ".rules"}

// Contents holds the rule files of a directory.
type Contents struct {
	Groups []rulegroups.Group
	// Files maps each namespace to the path of its file.
	Files map[string]string
	// Ignored lists the files that have none of the Extensions.
	Ignored []string
}

// Read reads and validates the rule files in dir and its subdirectories. The namespace of a file is
// its path within dir without the extension, unless the file names another. Read follows symbolic
// links and skips names that start with a dot. The error lists all invalid files.
func Read(dir string) (*Contents, error) {
	// Kubernetes updates a ConfigMap volume by switching this link. Resolve it once, so that all
	// files come from the same version.
	if version, err := filepath.EvalSymlinks(filepath.Join(dir, "..data")); err == nil {
		dir = version
	}
	info, err := os.Stat(dir)
	if err != nil {
		return nil, err
	}
	if !info.IsDir() {
		return nil, fmt.Errorf("%s is not a directory", dir)
	}
	// The server decides which experimental syntax is allowed.
	r := reader{Contents{Files: map[string]string{}}, syntax.NewParser(parser.Options{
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
	entries, err := os.ReadDir(dir)
	errs := []error{err}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") {
			continue
		}
		file, name := filepath.Join(dir, e.Name()), path.Join(relative, e.Name())
		info, err := os.Stat(file)
		switch {
		case err != nil:
		case slices.ContainsFunc(parents, func(p os.FileInfo) bool { return os.SameFile(p, info) }):
			err = fmt.Errorf("%s: the symbolic link forms a loop", file)
		case info.IsDir():
			err = r.readDir(file, name, append(parents, info))
		case !slices.Contains(Extensions, strings.ToLower(path.Ext(name))):
			r.Ignored = append(r.Ignored, file)
		case !info.Mode().IsRegular() || info.Size() > rulegroups.MaxTotalBytes:
			err = fmt.Errorf("%s: not a regular file of at most %d bytes", file, rulegroups.MaxTotalBytes)
		default:
			err = r.readFile(file, strings.TrimSuffix(name, path.Ext(name)))
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (r *reader) readFile(file, namespace string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	namespace, groups, err := rulegroups.ParseFile(namespace, text)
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
