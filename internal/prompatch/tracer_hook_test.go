// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"
)

// A provider that is set later still receives each span once after the hook is installed again.
func TestTracerHookForwardsSpans(t *testing.T) {
	InstallTracerHook()
	provider := &countingProvider{}
	otel.SetTracerProvider(provider)
	InstallTracerHook()
	InstallTracerHook()
	require.Same(t, &tracerHook, otel.GetTracerProvider())
	_, span := otel.Tracer("test").Start(t.Context(), "query")
	span.End()
	require.EqualValues(t, 1, provider.calls.Load())
}

type countingProvider struct {
	noop.TracerProvider
	calls atomic.Int64
}

func (p *countingProvider) Tracer(name string, options ...trace.TracerOption) trace.Tracer {
	if name == "test" {
		p.calls.Add(1)
	}
	return p.TracerProvider.Tracer(name, options...)
}
