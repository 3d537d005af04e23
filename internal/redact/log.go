// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package redact

import (
	"context"
	"fmt"
	"log/slog"
)

// Logger returns a logger that redacts URLs and writes to l. Prometheus's packages and net/http put
// whole URLs into their log lines and errors.
func Logger(l *slog.Logger) *slog.Logger { return slog.New(handler{l.Handler()}) }

type handler struct{ slog.Handler }

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	out := slog.NewRecord(r.Time, r.Level, URLs(r.Message), r.PC)
	for a := range r.Attrs {
		out.AddAttrs(redactAttr(a))
	}
	return h.Handler.Handle(ctx, out)
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(redactAttrs(attrs))}
}

func (h handler) WithGroup(name string) slog.Handler { return handler{h.Handler.WithGroup(name)} }

func redactAttrs(attrs []slog.Attr) []slog.Attr {
	out := make([]slog.Attr, len(attrs))
	for i, a := range attrs {
		out[i] = redactAttr(a)
	}
	return out
}

// redactAttr keeps the type of a value without secrets, so that its format stays the same.
func redactAttr(a slog.Attr) slog.Attr {
	a.Value = a.Value.Resolve()
	switch v := a.Value.Any().(type) {
	case []slog.Attr:
		a.Value = slog.GroupValue(redactAttrs(v)...)
	case string, []string, error, fmt.Stringer:
		text := fmt.Sprint(v)
		if redacted := URLs(text); redacted != text {
			a.Value = slog.StringValue(redacted)
		}
	}
	return a
}
