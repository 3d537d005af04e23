// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

// This file records, in an operator's configuration directory, which pushes that directory has
// seen. A directory that has not seen the cluster's current files would undo someone else's change.

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/internal/durable"
)

const (
	// PushLogFile is the name of the record. It has one config.Version.Origin per line.
	PushLogFile = ".deucalion-pushes"
	// maxOrigins exceeds the versions that a cluster keeps, because a directory can serve several.
	maxOrigins = 100
)

func read(dir string) ([]string, error) {
	text, err := os.ReadFile(filepath.Join(dir, PushLogFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return strings.Fields(string(text)), err
}

// hasPush reports whether dir has had the files with the given origin.
func hasPush(dir, origin string) (bool, error) {
	origins, err := read(dir)
	return slices.Contains(origins, origin), err
}

// addPush records that dir has the files with the given origin.
func addPush(dir, origin string) error {
	origins, err := read(dir)
	if err != nil || slices.Contains(origins, origin) {
		return err
	}
	origins = append(origins[max(0, len(origins)+1-maxOrigins):], origin)
	return durable.ReplaceFile(filepath.Join(dir, PushLogFile), []byte(strings.Join(origins, "\n")+"\n"))
}
