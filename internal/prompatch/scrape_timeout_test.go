// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// slowTarget responds after its duration. Like the HTTP/2 client, it ignores context.Cause.
type slowTarget time.Duration

func (d slowTarget) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancel(req.Context())
	defer cancel()
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(time.Duration(d)):
		return httptest.NewRecorder().Result(), nil
	}
}

func TestScrapeWithExtension(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		idle, up := startLoop(t, NeverScrape)
		l, err := idle.Control(up, nil)
		require.NoError(t, err)
		for _, c := range []struct {
			takes, want time.Duration
			granted     bool
		}{
			{takes: 9 * time.Second, want: 9 * time.Second},
			{takes: 15 * time.Second, want: 10 * time.Second},
			{takes: 15 * time.Second, want: 15 * time.Second, granted: true},
			{takes: 25 * time.Second, want: 20 * time.Second, granted: true},
		} {
			*l.client = &http.Client{Transport: slowTarget(c.takes)}
			start, asked := time.Now(), make(chan time.Duration, 1)
			l.ScrapeWithExtension(start, func() bool {
				asked <- time.Since(start)
				return c.granted
			})
			require.Equal(t, c.want, time.Since(start))
			require.Equal(t, l.Timeout, *l.timeout, "the loop reports this as scrape_timeout_seconds")
			if c.want < c.takes {
				require.EqualError(t, l.Target.LastError(), `Get "http://app.test:80/metrics": context deadline exceeded`)
			} else {
				require.NoError(t, l.Target.LastError())
			}
			time.Sleep(time.Minute)
			if c.takes > l.Timeout {
				require.Equal(t, l.Timeout, <-asked)
			}
			require.Empty(t, asked)
		}
	})
}
