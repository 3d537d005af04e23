// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package progress_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/progress"
)

func TestWatchExpiresOnlyWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		outer, cancel := progress.Watch(t.Context(), time.Minute)
		defer cancel()
		inner, stop := progress.Watch(outer, time.Hour)
		defer stop()
		derived, release := context.WithCancel(inner)
		defer release()
		for range 1000 {
			time.Sleep(59 * time.Second)
			_, err := io.Copy(io.Discard, progress.Reader(derived, strings.NewReader("x")))
			require.NoError(t, err)
		}
		require.NoError(t, derived.Err())

		last := time.Now()
		<-derived.Done()
		require.WithinRange(t, time.Now(), last.Add(time.Minute), last.Add(66*time.Second))
		for _, err := range []error{outer.Err(), inner.Err(), derived.Err(), context.Cause(derived)} {
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.EqualError(t, err, "no progress for 1m0s")
		}
	})
}

func TestWatchKeepsTheCallersDeadlineAndCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cause := errors.New("--timeout has passed")
		parent, cancel := context.WithTimeoutCause(t.Context(), time.Second, cause)
		defer cancel()
		ctx, stop := progress.Watch(parent, time.Minute)
		defer stop()
		<-ctx.Done()
		require.ErrorIs(t, ctx.Err(), context.DeadlineExceeded)
		require.ErrorIs(t, context.Cause(ctx), cause)

		ctx, stop = progress.Watch(t.Context(), time.Minute)
		stop()
		require.ErrorIs(t, ctx.Err(), context.Canceled)
	})
}

func TestStatusShowsTheOutermostStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, tracker := progress.Track(t.Context())
		outer := progress.Begin(ctx, "Uploading", 8<<30, progress.Bytes)
		inner := progress.Begin(ctx, "Verifying", 4, "blocks")
		outer.Skip(4 << 30)
		time.Sleep(time.Minute)
		outer.Add(1 << 30)
		inner.Add(1)
		require.Equal(t, "Uploading: 62% of 8.0 GiB, about 3m0s left", tracker.Status().String())
		outer.End()
		require.Equal(t, "Verifying: 1 of 4 blocks, about 3m0s left", tracker.Status().String())
		inner.End()
		require.Empty(t, tracker.Status().String())
	})
}

func TestMirrorTicksOnlyIfTheRemoteWorkAdvances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := progress.Watch(t.Context(), time.Minute)
		defer cancel()
		step := progress.Begin(ctx, "Waiting", 0, progress.Percent)
		start := time.Now()
		for i := uint64(1); ctx.Err() == nil; i++ {
			step.Mirror(progress.Status{Ticks: min(i, 101)})
			time.Sleep(7 * time.Second)
		}
		require.Equal(t, 763*time.Second, time.Since(start))
	})
}

func TestFollowCountsTheWorkThatIsAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		background, worker := progress.Track(t.Context())
		step := progress.Begin(background, "Rewriting", 0, "blocks")
		ctx, cancel := progress.Watch(t.Context(), time.Minute)
		defer cancel()
		end := progress.Follow(ctx, worker)
		for range 10 {
			time.Sleep(50 * time.Second)
			step.Add(1)
		}
		require.NoError(t, ctx.Err())
		require.Equal(t, "Rewriting: 10 blocks", progress.From(ctx).Status().String())

		end()
		for range 2 {
			time.Sleep(50 * time.Second)
			step.Add(1)
		}
		require.ErrorIs(t, ctx.Err(), context.DeadlineExceeded)
	})
}

func TestOperationsThatFollowEachOtherCanStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, cancel := progress.Watch(t.Context(), time.Minute)
		defer cancel()
		b, _ := progress.Track(t.Context())
		defer progress.Follow(a, progress.From(b))()
		defer progress.Follow(b, progress.From(a))()
		progress.Tick(b)
		time.Sleep(2 * time.Minute)
		require.ErrorIs(t, a.Err(), context.DeadlineExceeded)
	})
}
