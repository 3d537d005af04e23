// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package resultcache

import "context"

type cacheableKey struct{}

// WithCacheable returns a context for a range query that may use the result cache, because its
// caller neither modifies the result nor shows statistics.
func WithCacheable(ctx context.Context) context.Context {
	return context.WithValue(ctx, cacheableKey{}, true)
}

// Cacheable reports whether ctx is derived from WithCacheable.
func Cacheable(ctx context.Context) bool { return ctx.Value(cacheableKey{}) != nil }
