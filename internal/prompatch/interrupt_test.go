// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
)

func TestInterruptible(t *testing.T) {
	InstallInterrupts()
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Hour, Parser: parser.NewParser(parser.Options{})})
	data := &storage.MockQueryable{MockQuerier: storage.NoopQuerier()}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for ctx, want := range map[context.Context]error{t.Context(): nil, canceled: promql.ErrQueryCanceled("expression evaluation")} {
		q, err := engine.NewInstantQuery(t.Context(), data, nil, "max_over_time(sum_over_time(vector(time())[5m:1s])[5s:1s])", time.Unix(1000, 0))
		require.NoError(t, err)
		release := Interruptible(ctx, q)
		require.Equal(t, want, q.Exec(t.Context()).Err) // The engine's own context is not canceled.
		release()
		q.Close()
	}
	for range callContexts.Range {
		t.Error("a context has leaked")
	}
}
