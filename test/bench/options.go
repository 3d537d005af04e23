// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package bench is a remote write load generator. It reports throughput and latency, and the CPU
// time, memory and disk usage of each server process.
//
// The generator shares a machine with the servers, so it must use little CPU. It encodes each
// request as protobuf once, and only patches in new values and timestamps before compressing and
// sending it.
package bench

import (
	"errors"
	"fmt"
	"time"
)

// ErrOptions is wrapped by the errors for invalid options.
var ErrOptions = errors.New("invalid option")

// Options describes a load. Unless Random is set, half of the series are counters, and the other
// half are gauges that follow a random walk with two decimal places.
type Options struct {
	URLs     []string      // Remote write endpoints, used in round-robin order.
	Protocol int           // Remote write protocol version: 1 or 2.
	Series   int           // Number of series.
	Labels   int           // Labels per series, including the metric name. At least 3.
	Batch    int           // Samples per request, each from a different series.
	Senders  int           // Number of concurrent requests.
	Rate     float64       // Maximum samples per second. 0 means no limit.
	Duration time.Duration // Duration of the load. 0 runs until Rounds is reached.
	Rounds   int           // Samples to send per series. 0 runs until Duration is reached.
	Interval time.Duration // Time between the samples of a series.
	Start    time.Time     // First timestamp. Defaults to a week ago.
	Seed     uint64        // Random seed for the values.
	Random   bool          // Send incompressible values, which take eight bytes on disk.

	// If Shards is positive, the requests of a round are divided among that many shards, and only
	// those of Shard are sent. All shards together receive the samples of the undivided load.
	Shard, Shards int
}

// Defaults returns the load that is used for the project's published figures.
func Defaults() Options {
	return Options{
		Protocol: 1, Series: 10_000, Labels: 8, Batch: 2000, Senders: 4,
		Duration: 30 * time.Second, Interval: 15 * time.Second, Seed: 1,
	}
}

func (o *Options) check() error {
	switch {
	case len(o.URLs) == 0:
		return fmt.Errorf("%w: no URL", ErrOptions)
	case o.Protocol != 1 && o.Protocol != 2:
		return fmt.Errorf("%w: unsupported remote write version %d", ErrOptions, o.Protocol)
	case o.Labels < 3:
		return fmt.Errorf("%w: %d labels, at least 3 are needed", ErrOptions, o.Labels)
	case o.Series < 1 || o.Batch < 1 || o.Senders < 1:
		return fmt.Errorf("%w: series, batch and senders must be positive", ErrOptions)
	case o.Interval < time.Millisecond || o.Duration < 0 || o.Rate < 0 || o.Rounds < 0:
		return fmt.Errorf("%w: interval must be at least 1ms, and duration, rate and rounds must not be negative", ErrOptions)
	case o.Duration == 0 && o.Rounds == 0:
		return fmt.Errorf("%w: either duration or rounds must be set", ErrOptions)
	}
	if o.Start.IsZero() {
		o.Start = time.Now().Add(-7 * 24 * time.Hour)
	}
	if start := o.Start.UnixMilli(); start < minTime || start > maxTime {
		return fmt.Errorf("%w: start time %s is out of range", ErrOptions, o.Start)
	}
	return nil
}
