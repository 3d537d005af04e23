// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"os"

	"github.com/prometheus/prometheus/config"

	"github.com/deucaliondb/deucalion/history/bucket"
)

// LoadBucketFile returns the bucket that the file at path describes, and reads the file again on
// each reload.
func LoadBucketFile(path string, r *Reloader, logger *slog.Logger) (*bucket.Reloadable, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	b := bucket.NewReloadable(text)
	if !isRegularFile(path) {
		return b, nil // A pipe can be read only once.
	}
	started := false // The reloader serializes the calls below.
	r.Add(Subscriber{Name: "objstore", Prepare: func(_, _ *Config) (ApplyFunc, error) {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		var apply func()
		if started {
			apply, err = b.PrepareTested(context.Background(), text, logger)
		} else { // A node must start while the bucket is down.
			apply, err = b.Prepare(text, logger)
		}
		started = true
		if err != nil {
			return nil, fmt.Errorf("--objstore.config-file=%s: %w", path, err)
		}
		return func(*config.Config) error {
			apply()
			return nil
		}, nil
	}})
	return b, nil
}

// bucketFileChecksum changes when the content of the file does. path may be empty.
func bucketFileChecksum(path string) string {
	if !isRegularFile(path) {
		return ""
	}
	text, err := os.ReadFile(path)
	return fmt.Sprintf("%x %v", sha256.Sum256(text), err)
}

func isRegularFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}
