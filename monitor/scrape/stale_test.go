// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	common "github.com/prometheus/common/config"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/scrape"
)

// Each response has a series that the next one lacks. It gets its marker from whichever node scrapes
// next.
func TestStaleMarkersAfterFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const targets = 12
		c := startFailoverCluster(t, 0, appConfig(targets, ""))
		_, err := c.Propose(t.Context(), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level}))
		require.NoError(t, err)
		time.Sleep(time.Minute)
		c.crash(2, time.Second)
		time.Sleep(time.Minute)
		count := map[string]int{}
		for _, values := range samples(t, c.FSM, "once") {
			count[strings.Join(values, " ")]++
		}
		require.Len(t, count, 2)
		require.Equal(t, targets, count["1"], "only the series of each target's last scrape may be live")
		for series, values := range samples(t, c.FSM, "requested_ms") {
			require.NotContains(t, values, "stale", series)
		}
	})
}

// With st-synthesis, a new scrape loop withholds the first sample of each counter. The counter has
// not ended.
func TestNoStaleMarkerForWithheldCounter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startSingleNode(t, "{}", func(o *scrape.Options) {
			o.Features.SynthesizeST, o.HTTPClientOptions = true, serveText("# TYPE hits_total counter\nhits_total 1\n")
		})
		_, err := n.Propose(t.Context(), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level}))
		require.NoError(t, err)
		for _, limit := range []string{"sample_limit: 10", "sample_limit: 20"} { // Each gets a new cache.
			n.configure(t, appConfig(1, limit))
			time.Sleep(time.Minute)
		}
		require.Contains(t, n.values(t, "hits_total", "app"), "0 0")
		require.NotContains(t, n.values(t, "hits_total", "app"), "stale")
	})
}

// As in Prometheus, a single node keeps the reference values of st-synthesis through failed scrapes.
func TestSynthesisSurvivesFailedScrapes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var scrapes atomic.Int64
		n := startSingleNode(t, "{}", func(o *scrape.Options) {
			o.Features.SynthesizeST = true
			o.HTTPClientOptions = serveFunc(func() string {
				i := scrapes.Add(1)
				if i == 4 || i == 6 {
					time.Sleep(12 * time.Second) // Longer than the timeout.
				}
				return fmt.Sprintf("# TYPE hits_total counter\nhits_total %d\n", 100+i)
			})
		})
		_, err := n.Propose(t.Context(), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level}))
		require.NoError(t, err)
		n.configure(t, appConfig(1, ""))
		time.Sleep(3 * time.Minute)
		require.Regexp(t, "^1 2 stale 4 stale 6 7 ", n.values(t, "hits_total", "app"))
	})
}

// A series with its own timestamp gets no marker, even if that equals the time of the scrape.
func TestOwnTimestampOfTheScrapeTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var scrapes atomic.Int64
		n := startSingleNode(t, "{}", func(o *scrape.Options) {
			o.HTTPClientOptions = serveFunc(func() string {
				if scrapes.Add(1) > 2 {
					return "other 1\n"
				}
				return fmt.Sprintf("first 1 %d\nplain 1\nplain 1\nlast 1 %[1]d\n", time.Now().UnixMilli())
			})
		})
		_, err := n.Propose(t.Context(), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level}))
		require.NoError(t, err)
		n.configure(t, appConfig(1, ""))
		time.Sleep(2 * time.Minute)
		require.Equal(t, "1 1 ", n.values(t, "first", "app"))
		require.Equal(t, "1 1 ", n.values(t, "last", "app"))
		require.Equal(t, "1 1 stale ", n.values(t, "plain", "app"))
	})
}

// serveText returns options with which every target responds with body.
func serveText(body string) []common.HTTPClientOption {
	return serveFunc(func() string { return body })
}

func serveFunc(body func() string) []common.HTTPClientOption {
	return []common.HTTPClientOption{common.WithDialContextFunc(func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			if _, err := http.ReadRequest(bufio.NewReader(server)); err == nil {
				fmt.Fprint(server, "HTTP/1.0 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\n\r\n", body())
			}
		}()
		return client, nil
	})}
}
