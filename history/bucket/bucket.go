// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package bucket stores TSDB blocks in object storage, in the layout of Thanos
// (thanos.io/tip/thanos/storage.md). Each block is a directory named by its ULID, and its meta.json
// has an additional Thanos section. meta.json is uploaded last, so a directory without one is a
// partial upload and not a block.
package bucket

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"strings"

	"github.com/go-kit/log"
	"github.com/thanos-io/objstore"
	"github.com/thanos-io/objstore/providers/azure"
	"go.yaml.in/yaml/v2"

	"github.com/deucaliondb/deucalion/history/bucket/internal/provider"
)

// Open opens the bucket that text describes, in the YAML format of Thanos. Some providers need the
// network to open a bucket, and return a net.Error if it is down. Settings that are valid but
// probably mistakes are logged to the default logger.
//
// On every provider, errors name the operation and the object, and deleting a missing object
// succeeds.
func Open(text []byte) (objstore.Bucket, error) { return openConfig(text, slog.Default()) }

// configFile is the top level of the configuration. YAML errors print its name.
type configFile struct {
	Type   string         `yaml:"type"`
	Config map[string]any `yaml:"config"`
	Prefix string         `yaml:"prefix"`
}

func openConfig(text []byte, logger *slog.Logger) (objstore.Bucket, error) {
	var c configFile
	text, err := expand(text)
	if err == nil {
		err = yaml.UnmarshalStrict(text, &c)
	}
	if err != nil {
		return nil, fmt.Errorf("parse object storage configuration: %w", err)
	}
	config, err := yaml.Marshal(c.Config)
	if err != nil {
		return nil, err
	}
	warnUnexpanded(logger, "prefix", c.Prefix)
	for name, value := range c.Config {
		warnUnexpanded(logger, "config."+name, value)
	}
	const component = "deucalion"
	var b objstore.Bucket
	switch kind := strings.ToUpper(c.Type); kind {
	case string(objstore.S3):
		if endpoint, _ := c.Config["endpoint"].(string); strings.Contains(endpoint, "://") {
			return nil, errors.New("the S3 endpoint must be HOST or HOST:PORT without a scheme; for plain HTTP, set insecure: true")
		}
		b, err = provider.NewS3(config, component, logger)
	case string(objstore.AZURE):
		b, err = azure.NewBucket(log.NewNopLogger(), config, component, nil)
	case string(objstore.FILESYSTEM):
		// The prefix is part of the root directory, so that a broken prefix does not look empty.
		b, err = provider.NewFilesystemFromConfig(config, c.Prefix, logger)
		c.Prefix = ""
	default:
		return nil, fmt.Errorf("unsupported object storage type %q; use S3, AZURE or FILESYSTEM", c.Type)
	}
	if err != nil {
		return nil, fmt.Errorf("open %s object storage: %w", c.Type, err)
	}
	return objstore.NewPrefixedBucket(provider.Uniform(b), c.Prefix), nil
}

var reference = regexp.MustCompile(`\$\(([a-zA-Z_0-9]+)\)`)

// expand replaces each $(NAME) with the value of that environment variable, as Thanos does.
func expand(text []byte) (out []byte, err error) {
	out = reference.ReplaceAllFunc(text, func(found []byte) []byte {
		name := string(found[2 : len(found)-1])
		value, known := os.LookupEnv(name)
		if !known {
			err = errors.Join(err, fmt.Errorf("$(%s): environment variable is not set", name))
		}
		return []byte(value)
	})
	return out, err
}

var shellReference = regexp.MustCompile(`\$\{[a-zA-Z_][a-zA-Z_0-9]*(:?[-=?+][^}]*)?\}`)

// warnUnexpanded warns of a value that contains ${NAME}. Expanding it would move an existing
// bucket, and rejecting it would stop a node that works. The value is not logged, because it may be
// secret.
func warnUnexpanded(logger *slog.Logger, setting string, value any) {
	if text, ok := value.(string); ok && shellReference.MatchString(text) {
		logger.Warn("The object storage configuration contains ${NAME}, which is used literally. "+
			"Write $(NAME) for an environment variable; if that changes the location, move the existing objects first", "setting", setting)
	}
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
