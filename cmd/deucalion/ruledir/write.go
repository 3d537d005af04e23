// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruledir

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

var (
	plainPath = regexp.MustCompile(`^\w[\w.-]{0,200}(/\w[\w.-]{0,200})*$`)
	nonWord   = regexp.MustCompile(`\W+`)
)

// ByNamespace splits groups, which must be sorted by ID, into one list for each namespace.
func ByNamespace(groups []rulestore.Group) (lists [][]rulestore.Group) {
	for i, g := range groups {
		if i == 0 || g.Namespace != groups[i-1].Namespace {
			lists = append(lists, nil)
		}
		lists[len(lists)-1] = append(lists[len(lists)-1], g)
	}
	return lists
}

// Write is the inverse of Read. The groups must be sorted by ID, and dir must be new or empty.
func Write(dir string, groups []rulestore.Group) error {
	if err := durable.MkdirAll(dir, 0o777); err != nil {
		return err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	if len(entries) > 0 {
		return fmt.Errorf("%s is not empty; name a new directory", dir)
	}
	if err := writeFiles(dir, groups); err != nil {
		return fmt.Errorf("%s is incomplete, so do not sync it: %w", dir, err)
	}
	return nil
}

func writeFiles(dir string, groups []rulestore.Group) error {
	for _, list := range ByNamespace(groups) {
		namespace := list[0].Namespace
		name := namespace
		// A namespace can be any text, such as "../x". The hash keeps the file names distinct.
		if !plainPath.MatchString(name) || strings.Contains(name, ".yml/") {
			name = fmt.Sprintf("%.100s+%.4x", nonWord.ReplaceAllString(name, "_"), sha256.Sum256([]byte(name)))
		}
		file := filepath.Join(dir, name+".yml")
		if err := durable.MkdirAll(filepath.Dir(file), 0o777); err != nil {
			return err
		}
		if err := durable.ReplaceFile(file, rulestore.FormatFile(list, name != namespace)); err != nil {
			return err
		}
	}
	written, err := Read(dir)
	if err == nil && !rulestore.Diff(written.Groups, groups).Empty() {
		return errors.New("the files differ from the stored groups; check whether the file system ignores case")
	}
	return err
}
