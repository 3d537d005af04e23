// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"errors"
	"net/http"
	"time"
)

// ScrapeWithExtension is like Scrape with the loop's own timeout, which it doubles if extend returns
// true. It calls extend on another goroutine, and only once that timeout has passed. The target and
// scrape_timeout_seconds see the configured timeout.
//
// Why: a target may be slow only because a second node scrapes it during a fault. The scraper may
// learn of that fault after the request has started, when the loop has already set its deadline.
//
// Relies on: the fields that Control reads, and the loop enforcing its timeout only through the
// context of the request.
//
// If that changes: such scrapes time out, and their targets are marked as down. Only the tests
// detect this.
//
// Tests: TestScrapeWithExtension.
//
// Upstream fix: a field of scrape.Options that provides the context of a request.
func (l *ScrapeLoop) ScrapeWithExtension(at time.Time, extend func() bool) {
	scrape, cancel := context.WithCancel(l.Pool)
	defer cancel()
	original := *l.client
	defer func() { *l.client = original }()
	l.WrapTransport(func(next http.RoundTripper) http.RoundTripper {
		return extensibleTransport{next: next, scrape: scrape, extension: l.Timeout, extend: extend}
	})
	l.Scrape(at, l.Timeout)
}

// extensibleTransport lets the requests of one scrape outlast their deadline.
type extensibleTransport struct {
	next      http.RoundTripper
	scrape    context.Context // Ends with the scrape or its job.
	extension time.Duration
	extend    func() bool
}

func (t extensibleTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	regular := req.Context()
	if errors.Is(regular.Err(), context.Canceled) { // A ScrapeObserver has refused the request.
		return t.next.RoundTrip(req)
	}
	deadline, _ := regular.Deadline()
	expiry, expire := context.WithCancelCause(t.scrape)
	ctx := extensibleContext{
		Context: context.WithoutCancel(regular), expiry: expiry,
		regular: deadline, extended: deadline.Add(t.extension),
	}
	context.AfterFunc(regular, func() {
		if errors.Is(regular.Err(), context.DeadlineExceeded) && t.extend() {
			select {
			case <-expiry.Done():
			case <-time.After(time.Until(ctx.extended)):
			}
		}
		expire(regular.Err())
	})
	return t.next.RoundTrip(req.WithContext(ctx))
}

// extensibleContext ends like a context with a deadline. The cause of a cancellation would not do,
// because the HTTP/2 client reports only Err.
type extensibleContext struct {
	context.Context   // Provides the values.
	expiry            context.Context
	regular, extended time.Time
}

func (c extensibleContext) Done() <-chan struct{} { return c.expiry.Done() }

func (c extensibleContext) Err() error { return context.Cause(c.expiry) }

// Deadline includes the extension only once it is in use. It is meant for a target that responds late,
// and must not prolong other waits, such as that for memory.
func (c extensibleContext) Deadline() (time.Time, bool) {
	if time.Now().Before(c.regular) {
		return c.regular, true
	}
	return c.extended, true
}
