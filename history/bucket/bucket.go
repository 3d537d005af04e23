// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package bucket stores TSDB blocks in object storage, and keeps the replicated catalog of a
// cluster's blocks (catalog*.go). Package provider has the clients for each kind of object storage.
//
// The layout is that of Thanos (thanos.io/tip/thanos/storage.md). Each block is a directory named
// by its ULID, and its meta.json has an additional Thanos section. meta.json is uploaded last, so a
// directory without one is a partial upload and not a block.
//
// Packages shipper (long-term storage) and backup decide which blocks to store and to delete.
package bucket

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"

	"github.com/thanos-io/objstore"
	"go.yaml.in/yaml/v2"

	"github.com/deucaliondb/deucalion/history/bucket/provider"
	"github.com/deucaliondb/deucalion/internal/redact"
)

// Open opens the bucket that text describes, in the YAML format of Thanos. It sends no request to
// the bucket, so an error means that the configuration is unusable. Unknown and misplaced keys
// are errors. Valid settings that have no effect are logged to the default logger.
//
// On every provider, errors name the operation and the object, and deleting a missing object
// succeeds.
func Open(text []byte) (objstore.Bucket, error) { return openConfig(text, slog.Default()) }

func openConfig(text []byte, logger *slog.Logger) (objstore.Bucket, error) {
	c, err := parseConfig(text)
	if err != nil {
		return nil, fmt.Errorf("parse object storage configuration: %w", err)
	}
	config, err := yaml.Marshal(c.Config)
	if err != nil {
		return nil, err
	}
	const component = "deucalion"
	var b objstore.Bucket
	switch c.Type {
	case string(objstore.S3):
		if endpoint, _ := c.Config["endpoint"].(string); strings.Contains(endpoint, "://") {
			return nil, errors.New("the S3 endpoint must be HOST or HOST:PORT without a scheme; for plain HTTP, set insecure: true")
		}
		b, err = provider.NewS3(config, component, logger)
	case string(objstore.GCS):
		b, err = provider.NewGCS(config, component, logger)
	case string(objstore.AZURE):
		b, err = provider.NewAzure(config, component)
	case string(objstore.FILESYSTEM):
		// The prefix is part of the root directory, so that a broken prefix does not look empty.
		b, err = openFilesystem(config, c.Prefix, logger)
		c.Prefix = ""
	}
	if err != nil {
		return nil, fmt.Errorf("open %s object storage: %w", c.Type, redact.Error(err))
	}
	return objstore.NewPrefixedBucket(provider.Uniform(b), c.Prefix), nil
}

// openFilesystem only warns about a missing directory, because a new cluster may rely on its creation.
func openFilesystem(config []byte, prefix string, logger *slog.Logger) (objstore.Bucket, error) {
	b, err := provider.NewFilesystemFromConfig(config, prefix)
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(b.Directory()); errors.Is(err, os.ErrNotExist) {
		logger.Warn("The directory of the FILESYSTEM bucket does not exist, and the first upload will create it; "+
			"check the path for typos, and that its volume is mounted", "directory", b.Directory())
	}
	return b, nil
}

// CheckConfig validates a configuration for Open without using the network. It also rejects settings
// with which Open succeeds, so that a node starts, but every request fails.
func CheckConfig(text []byte, logger *slog.Logger) error {
	c, err := parseConfig(text)
	if err != nil {
		return err
	}
	config, err := yaml.Marshal(c.Config)
	if err != nil {
		return err
	}
	switch c.Type {
	case string(objstore.GCS):
		// Only the GCS client looks for credentials before its first request, so it is not opened.
		return provider.CheckGCS(config)
	case string(objstore.S3):
		err = provider.CheckS3(config)
	case string(objstore.AZURE):
		err = provider.CheckAzure(config)
	}
	if err != nil {
		return err
	}
	b, err := openConfig(text, logger)
	if err != nil {
		return err
	}
	return b.Close()
}

// OpenPath opens the bucket that the file at path describes, or else the directory at path, which
// need not exist.
func OpenPath(path string) (objstore.Bucket, error) {
	text, err := os.ReadFile(path)
	if err == nil {
		return Open(text)
	}
	if info, e := os.Stat(path); (e != nil || !info.IsDir()) && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	b, err := provider.NewFilesystem(path, "")
	if err != nil {
		return nil, err
	}
	return provider.Uniform(b), nil
}
