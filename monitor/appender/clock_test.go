// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package appender_test

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// fixedClock accepts timestamps within 10 seconds of a fixed time.
type fixedClock struct{ now time.Time }

func (c fixedClock) OwnTimes() (oldest, newest time.Time) {
	return c.now.Add(-10 * time.Second), c.now.Add(10 * time.Second)
}

// A node with a wrong clock cannot write wrong timestamps to the log through scrapes or rules.
func TestAppenderRejectsWrongTimes(t *testing.T) {
	registry := prometheus.NewRegistry()
	clock := fixedClock{time.UnixMilli(1_700_000_000_000)}
	appendable := appender.New(appender.Options{FSM: testnode.NewSolo(t).FSM, Clock: clock, Registerer: registry})
	at := func(d time.Duration) int64 { return clock.now.Add(d).UnixMilli() }
	ls := labels.FromStrings("__name__", "a")

	v1, v2 := appendable.AppenderV2(t.Context()), appendable.AppenderV2(t.Context())
	_, err := v1.Append(0, ls, 0, at(10*time.Second), 1, nil, nil, storage.AppendV2Options{})
	require.NoError(t, err)
	_, err = v1.Append(0, ls, 0, at(11*time.Second), 1, nil, nil, storage.AppendV2Options{})
	require.Equal(t, storage.ErrOutOfBounds, err)
	_, err = v2.Append(0, ls, 0, at(time.Hour), 1, nil, nil, storage.AppendV2Options{})
	require.Equal(t, storage.ErrOutOfBounds, err)
	_, err = v2.Append(0, ls, 0, at(-10*time.Second), 1, nil, nil, storage.AppendV2Options{})
	require.NoError(t, err)
	_, err = v2.Append(0, ls, 0, at(-11*time.Second), 1, nil, nil, storage.AppendV2Options{})
	require.Equal(t, storage.ErrOutOfBounds, err)
	for _, a := range []storage.AppenderTransaction{v1, v2} {
		require.NoError(t, a.Rollback())
	}
	require.Equal(t, map[string]float64{"out_of_bounds": 3}, appender.RejectedSamples(t, registry))
}
