// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage/remote"
)

const (
	// Each refused sample costs up to two requests, so a queue splits for at most splitBudget in each
	// splitPeriod. Otherwise the repeats of a large backlog could hold up the live samples for hours.
	splitBudget = time.Minute
	splitPeriod = 10 * time.Minute
)

// errUnsplit marks the rejection of samples that were left when the budget ran out. The endpoint has
// at least one of them, and usually all.
var errUnsplit = errors.New("stopped looking for new samples among the repeats; enable remote write 2.0 at the endpoint")

// splitter finds the new samples among the repeats, for an endpoint that rolls back whole requests
// and accepts only Remote-Write 1.0. The zero value is ready to use. Safe for concurrent use.
type splitter struct {
	mu    sync.Mutex // Protects the fields below.
	since time.Time  // The start of the period.
	spent time.Duration
}

// spend charges the duration of a request, and reports whether the budget allows another.
func (s *splitter) spend(d time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.since) >= splitPeriod {
		s.since, s.spent = time.Now(), 0
	}
	s.spent += d
	return s.spent < splitBudget
}

// split sends both halves of a request that has failed with rejection, and continues with each half
// that fails too. It returns the result that replaces rejection.
func (s *splitter) split(ctx context.Context, client *remote.Client, series []prompb.TimeSeries, rejection error) (total remote.WriteResponseStats, result error) {
	if len(series) <= 1 {
		return total, rejection
	}
	// The first half goes first, which keeps the samples of each series in order.
	for _, half := range [][]prompb.TimeSeries{series[:len(series)/2], series[len(series)/2:]} {
		stats, err := s.store(ctx, client, half, rejection)
		if isRecoverable(err) {
			return remote.WriteResponseStats{}, err // The queue retries the whole request.
		}
		total = total.Add(stats)
		if err != nil && (result == nil || refusesOnlyRepeats(result)) { // The worse reason counts.
			result = err
		}
		if errors.Is(err, errUnsplit) {
			break
		}
	}
	total.Confirmed = true
	return total, result
}

// store sends a part of a request that has failed with rejection, if the budget allows.
func (s *splitter) store(ctx context.Context, client *remote.Client, part []prompb.TimeSeries, rejection error) (remote.WriteResponseStats, error) {
	if !s.spend(0) {
		return remote.WriteResponseStats{}, fmt.Errorf("%s; %w", strings.TrimSpace(rejection.Error()), errUnsplit)
	}
	start := time.Now()
	stats, err := storeV1(ctx, client, part)
	s.spend(time.Since(start))
	if mayBeRolledBack(stats, err) {
		return s.split(ctx, client, part, err)
	}
	return stats, err
}

// storeV1 sends series as a 1.0 request. After a success, it returns their counts.
func storeV1(ctx context.Context, client *remote.Client, series []prompb.TimeSeries) (remote.WriteResponseStats, error) {
	encoded, err := (&prompb.WriteRequest{Timeseries: series}).Marshal()
	if err != nil {
		return remote.WriteResponseStats{}, err
	}
	_, err = client.Store(ctx, snappy.Encode(nil, encoded), 0)
	if err != nil {
		return remote.WriteResponseStats{}, err
	}
	written := remote.WriteResponseStats{Confirmed: true}
	for _, s := range series {
		written.Samples += len(s.Samples)
		written.Histograms += len(s.Histograms)
		written.Exemplars += len(s.Exemplars)
	}
	return written, nil
}
