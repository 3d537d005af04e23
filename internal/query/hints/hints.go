// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package hints tells lower layers, in a context, what the interfaces between have no place for.
package hints

import "context"

type newest struct{}

// WithNewest returns a context for a Select of which the newest sample of each series is needed, and no other.
func WithNewest(ctx context.Context) context.Context { return context.WithValue(ctx, newest{}, true) }

// Newest tells whether ctx is one of WithNewest.
func Newest(ctx context.Context) bool { return ctx.Value(newest{}) != nil }

type urgent struct{}

// WithUrgent returns a context whose log entries wait for no others to be committed with: its owner writes many, one after the other.
func WithUrgent(ctx context.Context) context.Context { return context.WithValue(ctx, urgent{}, true) }

// Urgent tells whether ctx comes from WithUrgent.
func Urgent(ctx context.Context) bool { return ctx.Value(urgent{}) != nil }
