// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/thanos-io/objstore"
)

const (
	// rotationTimeout limits each test of a client, because the reload waits for it.
	rotationTimeout = 5 * time.Second
	// rotationPrefix is listed, and followed by a random ID in the name of the test object.
	rotationPrefix = "deucalion-write-test-"
)

// inlineCredentials are the keys with which a configuration needs no credentials from elsewhere.
var inlineCredentials = []string{"access_key", "service_account", "storage_account_key", "storage_connection_string", "client_secret"}

// rotation is the replacement of a client during a reload.
type rotation struct {
	previous objstore.Bucket // Nil if the bucket was never opened.
	next     objstore.Bucket
	text     []byte // The configuration of next.
	changed  bool   // Whether previous had another configuration.
}

// test reports whether next may replace previous. An error fails the reload.
//
// A changed file must prove itself, even during an outage, because the operator revokes the old
// credentials after a successful reload. With an unchanged file, an outage must not hold up a change
// of the rules.
func (x rotation) test(ctx context.Context, logger *slog.Logger) (bool, error) {
	if !x.changed && (x.previous == nil || !readsCredentialsElsewhere(x.text)) {
		return true, nil
	}
	err := tryRequest(ctx, x.next, listOnce)
	switch {
	case err == nil:
	case x.changed:
		return false, fmt.Errorf("keeping the old credentials, because the new ones cannot list the bucket: %w; "+
			"correct them and reload, or revert the file if the bucket is down", err)
	case !errors.Is(err, context.DeadlineExceeded) && x.previousCan(ctx, listOnce):
		return false, fmt.Errorf("keeping the old credentials, because those in the provider's files cannot list the bucket: %w", err)
	default:
		logger.Warn("Cannot test the credentials for object storage; keeping the previous ones until the next reload", "err", err)
		return false, nil
	}
	if !x.changed {
		return true, nil
	}
	err = tryRequest(ctx, x.next, writeOnce)
	if err != nil && x.previousCan(ctx, writeOnce) {
		return false, fmt.Errorf("keeping the old credentials, because the new ones cannot write and delete objects: %w", err)
	}
	if err != nil { // The cluster only reads the bucket, or the old credentials are revoked.
		logger.Warn("The new credentials for object storage cannot write and delete objects, and neither can the old ones", "err", err)
	}
	return true, nil
}

func (x rotation) previousCan(ctx context.Context, request func(context.Context, objstore.Bucket) error) bool {
	return x.previous != nil && tryRequest(ctx, x.previous, request) == nil
}

// readsCredentialsElsewhere reports whether the credentials can change while text stays the same.
func readsCredentialsElsewhere(text []byte) bool {
	c, err := parseConfig(text)
	isSet := func(key string) bool { return c.Config[key] != nil && c.Config[key] != "" }
	return err == nil && c.Type != string(objstore.FILESYSTEM) && !slices.ContainsFunc(inlineCredentials, isSet)
}

// tryRequest returns within rotationTimeout, even if the provider ignores the deadline, as a hung
// mount does.
func tryRequest(ctx context.Context, b objstore.Bucket, request func(context.Context, objstore.Bucket) error) error {
	ctx, cancel := context.WithTimeout(ctx, rotationTimeout)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- request(ctx, b) }()
	select {
	case err := <-result:
		if ctx.Err() == nil {
			return err
		}
	case <-ctx.Done():
	}
	return fmt.Errorf("no successful response within %s: %w", rotationTimeout, ctx.Err())
}

// listOnce lists a directory that is empty, so that it takes one request in a bucket of any size.
func listOnce(ctx context.Context, b objstore.Bucket) error {
	return b.Iter(ctx, rotationPrefix+objstore.DirDelim, func(string) error { return nil })
}

func writeOnce(ctx context.Context, b objstore.Bucket) error {
	name := rotationPrefix + rand.Text()
	if err := b.Upload(ctx, name, strings.NewReader("This object can be deleted.\n")); err != nil {
		return err
	}
	return b.Delete(ctx, name)
}
