// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"bytes"
	"fmt"
	"regexp"
	"runtime/debug"

	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/storage"
)

// startTracking registers the scrape with crash-loop protection, unless it is registered already.
// That waits until the response is complete or large. A slow target has a request open most of the
// time, so it would otherwise be blamed for any two crashes.
func (a *attempt) startTracking() (err error) {
	if a.untrack == nil {
		// The scrape's timeout may be about to expire, and Begin has its own.
		a.untrack, err = a.scraper.suspects.Begin(a.scraper.ctx, quarantine.Scrape, a.loop.redactedURL)
	}
	return err
}

// stopTracking is called when the response can no longer crash this node. Commits are slow while nodes
// are crashing, so a scrape that is only waiting for the Raft log would be blamed wrongly.
func (a *attempt) stopTracking() {
	if a.untrack != nil {
		a.untrack()
		a.untrack = nil
	}
}

// handlePanic returns the error of a scrape that has panicked. It must be called before the stack
// is unwound.
func (a *attempt) handlePanic(reason any) error {
	a.scraper.panics.Inc()
	a.loop.cache.Reset() // It may be inconsistent. The appender finds the stale markers itself.
	err, last := explainPanic(reason, a.meter.response()), a.loop.Target.LastError()
	if last == nil || last.Error() != err.Error() { // Do not log the same error repeatedly.
		a.scraper.logger.Error("Scrape panicked", "target", a.loop.Target, "err", err, "stack", string(debug.Stack()))
	}
	return err
}

// labelTooLongPanic is the value with which Prometheus panics on a label larger than 16 MiB.
const labelTooLongPanic = "String too long to encode as label."

// metricNamePattern matches the plain or quoted name at the start of a line in the text formats.
var metricNamePattern = regexp.MustCompile(`^(?:\{")?([\pL\w:.-]+)[{" ]`)

// explainPanic returns the error for a scrape of body that panicked.
func explainPanic(reason any, body []byte) error {
	if reason != labelTooLongPanic {
		return fmt.Errorf("the scrape panicked: %v", reason)
	}
	for line := range bytes.Lines(body) {
		if len(line) <= storage.MaxLabelBytes {
			continue
		}
		match := metricNamePattern.FindSubmatch(line)
		if match != nil {
			return fmt.Errorf("labels are too large (metric: %.50s, limit: %d)", match[1], storage.MaxLabelBytes)
		}
	}
	return fmt.Errorf("labels are too large (limit: %d)", storage.MaxLabelBytes)
}
