// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package licenses

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// CheckRepository checks the dependencies of every Go module and npm project in the git work tree
// at root, including those of tests and tools. It returns the number of dependencies.
func CheckRepository(root string) (int, error) { return exceptions.checkRepository(root) }

func (p policy) checkRepository(root string) (int, error) {
	out, err := output(root, nil, "git", "ls-files", "-z", "--cached", "--others", "--exclude-standard")
	if err != nil {
		return 0, err
	}
	names := strings.Split(string(out), "\x00")
	tags := buildTags(root, names)
	var all []Component
	var errs []error
	for _, name := range names {
		var components []Component
		switch filepath.Base(name) {
		case "go.mod":
			components, err = compiledModules(filepath.Join(root, filepath.Dir(name)), tags)
		case "package-lock.json":
			components, err = lockedPackages(filepath.Join(root, name))
		}
		if err != nil {
			return 0, err
		}
		for _, c := range components {
			if err := p.check(c); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", name, err))
			}
		}
		all = append(all, components...)
	}
	errs = append(errs, p.validate(all))
	sortComponents(all)
	all = slices.CompactFunc(all, func(a, b Component) bool { return a.String() == b.String() })
	return len(all), errors.Join(errs...)
}

var (
	buildConstraint = regexp.MustCompile(`(?m)^//go:build (.*)`)
	buildTag        = regexp.MustCompile(`[\w.]+`)
	// These tags would select conflicting files, also in the standard library.
	reservedTag = regexp.MustCompile(`^(ignore|unix|linux|darwin|windows|\w+bsd|amd64|arm64|cgo|go1\..*)$`)
)

// buildTags returns the custom build tags of the Go files among names.
func buildTags(root string, names []string) []string {
	var tags []string
	for _, name := range names {
		if filepath.Ext(name) != ".go" {
			continue
		}
		// Git also lists deleted files, and "go list" reports other unreadable ones.
		text, _ := os.ReadFile(filepath.Join(root, name))
		header, _, _ := strings.Cut(string(text), "\npackage ")
		constraint := buildConstraint.FindStringSubmatch(header)
		if constraint != nil {
			tags = append(tags, buildTag.FindAllString(constraint[1], -1)...)
		}
	}
	slices.Sort(tags)
	return slices.DeleteFunc(slices.Compact(tags), reservedTag.MatchString)
}

// compiledModules returns the modules that the packages, tests and tools of the module in dir
// compile. Each tag is set in one build and unset in another, because a tag can add or remove files.
func compiledModules(dir string, tags []string) ([]Component, error) {
	builds := []struct{ env, tags string }{
		{"GOOS=linux GOARCH=amd64 CGO_ENABLED=0", ""},
		{"GOOS=linux GOARCH=amd64 CGO_ENABLED=1", strings.Join(tags, ",")},
		{"GOOS=darwin GOARCH=arm64 CGO_ENABLED=0", ""},
	}
	var packages []goPackage
	for _, build := range builds {
		listed, err := listPackages(dir, strings.Fields(build.env), "-test", "-tags="+build.tags, "./...", "tool")
		if err != nil {
			return nil, err
		}
		packages = append(packages, listed...)
	}
	return goComponents(packages)
}
