// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

// A bundle is a pushed configuration: prometheus.yml and the files that it names by relative paths.
//
// The command line reads a bundle from the operator's directory (Read). The cluster keeps the latest
// versions in the key-value store (Plan), and each node unpacks the current one into its data
// directory (Dir). Package server/configpush connects these steps.

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
)

const (
	// MainFile is the name of the Prometheus configuration file in a bundle.
	MainFile = "prometheus.yml"
	// MaxBytes and MaxFiles limit a bundle, because it is one log entry and a part of every snapshot.
	MaxBytes = 8 << 20
	MaxFiles = 1000

	maxNameBytes = 255
)

var errTooLarge = fmt.Errorf("a pushed configuration may have at most %d files and %d MiB; "+
	"name large target files by an absolute path on the nodes, or serve them with http_sd_configs", MaxFiles, MaxBytes>>20)

// Bundle holds the contents of files by their relative, slash-separated paths.
type Bundle map[string][]byte

// Equal reports whether both bundles have the same files, byte for byte.
func (b Bundle) Equal(other Bundle) bool { return maps.EqualFunc(b, other, bytes.Equal) }

func (b Bundle) names() []string { return slices.Sorted(maps.Keys(b)) }

// changedFiles returns the sorted names of the files that only one bundle has, or that differ.
func changedFiles(from, to Bundle) []string {
	names := slices.Concat(from.names(), to.names())
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool {
		before, existed := from[name]
		after, exists := to[name]
		return existed == exists && bytes.Equal(before, after)
	})
}

// checkLayout returns an error unless b is within the limits and can be unpacked into a directory.
func (b Bundle) checkLayout() error {
	size := 0
	for name, text := range b {
		size += len(text)
		if !fs.ValidPath(name) || name == "." || strings.ContainsRune(name, 0) {
			return fmt.Errorf("%.300q is not a path within the configuration directory", name)
		}
		if len(name) > maxNameBytes {
			return fmt.Errorf("the path %.300q is longer than %d bytes", name, maxNameBytes)
		}
		for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
			if _, isFile := b[dir]; isFile {
				return fmt.Errorf("%q is both a file and a directory", dir)
			}
		}
	}
	if size > MaxBytes || len(b) > MaxFiles {
		return errTooLarge
	}
	return nil
}

// Validate returns an error unless b has exactly the files that its configuration names. It does not
// parse rule files and target files, whose validity depends on a node's flags.
func (b Bundle) Validate() error {
	if err := b.checkLayout(); err != nil {
		return err
	}
	named, err := collect(b)
	if err != nil {
		return err
	}
	unnamed := changedFiles(named.files, b)
	if len(unnamed) > 0 {
		return fmt.Errorf("%s does not name the file %s", MainFile, unnamed[0])
	}
	return nil
}

// Pack returns b as a gzipped tar archive. This is its form in the key-value store and in backups.
func (b Bundle) Pack() ([]byte, error) {
	var out bytes.Buffer
	compressed := gzip.NewWriter(&out)
	archive := tar.NewWriter(compressed)
	for _, name := range b.names() {
		header := tar.Header{Typeflag: tar.TypeReg, Name: name, Size: int64(len(b[name])), Mode: filePerm}
		if err := archive.WriteHeader(&header); err != nil {
			return nil, err
		}
		if _, err := archive.Write(b[name]); err != nil {
			return nil, err
		}
	}
	err := errors.Join(archive.Close(), compressed.Close())
	return out.Bytes(), err
}

// unpack decodes the result of Pack.
func unpack(packed []byte) (Bundle, error) {
	compressed, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		return nil, err
	}
	b := Bundle{}
	remaining := int64(MaxBytes)
	for archive := tar.NewReader(compressed); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return b, b.checkLayout()
		}
		if err != nil {
			return nil, err
		}
		remaining -= header.Size
		if remaining < 0 || len(b) == MaxFiles {
			return nil, errTooLarge
		}
		if b[header.Name], err = io.ReadAll(archive); err != nil {
			return nil, err
		}
	}
}
