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
// true. It calls extend on another goroutine, and only once that timeout has passed.
func (l *ScrapeLoop) ScrapeWithExtension(at time.Time, extend func() bool) {
	original := *l.client
	defer func() { *l.client = original }()
	client := *original
	client.Transport = extensibleTransport{next: original.Transport, extension: l.Timeout, extend: extend}
	*l.client = &client
	l.Scrape(at, 2*l.Timeout)
}

// extensibleTransport takes requests whose deadline includes an extension, and times them out before
// the extension unless it is granted.
type extensibleTransport struct {
	next      http.RoundTripper
	extension time.Duration
	extend    func() bool
}

func (t extensibleTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	parent := req.Context() // The loop cancels it after it has read the response.
	extended, _ := parent.Deadline()
	expiry, expire := context.WithCancelCause(parent)
	ctx := extensibleContext{Context: parent, expiry: expiry, regular: extended.Add(-t.extension)}
	timer := time.AfterFunc(time.Until(ctx.regular), func() {
		if !t.extend() {
			expire(context.DeadlineExceeded)
		}
	})
	context.AfterFunc(expiry, func() { timer.Stop() })
	return t.next.RoundTrip(req.WithContext(ctx))
}

// extensibleContext ends like a context with a deadline. The cause of a cancellation would not do,
// because the HTTP/2 client reports only Err.
type extensibleContext struct {
	context.Context
	expiry  context.Context
	regular time.Time // The deadline without the extension.
}

func (c extensibleContext) Done() <-chan struct{} { return c.expiry.Done() }

func (c extensibleContext) Deadline() (time.Time, bool) {
	if time.Now().Before(c.regular) {
		return c.regular, true
	}
	return c.Context.Deadline()
}

func (c extensibleContext) Err() error {
	err := c.expiry.Err()
	if err != nil && errors.Is(context.Cause(c.expiry), context.DeadlineExceeded) {
		return context.DeadlineExceeded
	}
	return err
}
