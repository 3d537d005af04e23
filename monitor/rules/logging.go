// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"log/slog"
	"slices"
)

// lazyHandler formats the attributes of a logger only if it logs. Prometheus derives a logger for
// each evaluation of a rule.
type lazyHandler struct {
	slog.Handler
	attrs []slog.Attr
}

func (h lazyHandler) Handle(ctx context.Context, r slog.Record) error {
	return h.resolve().Handle(ctx, r)
}

func (h lazyHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return lazyHandler{h.Handler, slices.Concat(h.attrs, attrs)}
}

func (h lazyHandler) WithGroup(name string) slog.Handler { return h.resolve().WithGroup(name) }

func (h lazyHandler) resolve() slog.Handler { return h.Handler.WithAttrs(slices.Clone(h.attrs)) }
