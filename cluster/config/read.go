// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/internal/textfile"
)

// source is a directory or a Bundle. Its names and patterns are clean, local paths.
type source interface {
	glob(pattern string) ([]string, error)
	read(name string) ([]byte, error)
}

// Read returns dir's prometheus.yml and the files that it names by relative paths. The warnings
// name the patterns that match no file, and the files that a pattern misses by their extension.
func Read(dir string) (_ Bundle, warnings []string, _ error) {
	root, err := filepath.Abs(dir)
	if err == nil {
		root, err = filepath.EvalSymlinks(root)
	}
	if err != nil {
		return nil, nil, err
	}
	info, err := os.Stat(root)
	if err == nil && !info.IsDir() {
		return nil, nil, fmt.Errorf("%s is not a directory; name the directory that has %s", dir, MainFile)
	}
	const inClusterDirectory = "operator/config"
	_, mainErr := os.Stat(filepath.Join(root, MainFile))
	_, nestedErr := os.Stat(filepath.Join(root, inClusterDirectory, MainFile))
	if mainErr != nil && nestedErr == nil {
		return nil, nil, fmt.Errorf("%s has no %s; name %s instead", dir, MainFile, filepath.Join(dir, inClusterDirectory))
	}
	named, err := collect(directory(root))
	// An unresolved path comes first, because a missing file may be its consequence.
	if err := cmp.Or(named.files.checkPlaceholders(), named.unresolved, err); err != nil {
		return nil, nil, err
	}
	// An empty file is more likely a failed copy than the wish to end all jobs and alerts.
	main, _ := textfile.DecodePlain(named.files[MainFile]) // The file has been parsed.
	if strings.TrimSpace(main) == "" {
		return nil, nil, fmt.Errorf("%s is empty; write {} into it to run without jobs and rules", MainFile)
	}
	return named.files, append(named.warnings, nearMisses(named.patterns, named.files, named.source.glob)...), named.files.checkLayout()
}

// directory is an absolute path without symbolic links.
type directory string

func (d directory) glob(pattern string) ([]string, error) {
	return fs.Glob(os.DirFS(string(d)), pattern)
}

// read follows symbolic links only within d, so that a link in a repository cannot make a push send
// one of the operator's other files.
func (d directory) read(name string) ([]byte, error) {
	target, err := filepath.EvalSymlinks(filepath.Join(string(d), name))
	if err != nil {
		return nil, withoutPath(err)
	}
	relative, err := filepath.Rel(string(d), target)
	if err != nil || !filepath.IsLocal(relative) {
		return nil, errors.New("a symbolic link leaves the configuration directory; copy the file into the directory")
	}
	info, err := os.Stat(target)
	if err == nil && !info.Mode().IsRegular() {
		return nil, errors.New("not a regular file")
	}
	f, err := os.Open(target)
	if err != nil {
		return nil, withoutPath(err)
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, MaxBytes+1))
}

func withoutPath(err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return pathErr.Err
	}
	return err
}

func (b Bundle) glob(pattern string) ([]string, error) {
	if _, err := path.Match(pattern, ""); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(b.names(), func(name string) bool {
		matches, _ := path.Match(pattern, name) // The pattern is valid.
		return !matches
	}), nil
}

func (b Bundle) read(name string) ([]byte, error) {
	text, ok := b[name]
	if !ok {
		return nil, fs.ErrNotExist
	}
	return text, nil
}
