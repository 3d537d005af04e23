// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shapes

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/textparse"
	"github.com/stretchr/testify/require"
)

// parsed is what Prometheus's parser finds in a response.
type parsed struct {
	series                                   []string
	helps, timestamps, exemplars, histograms int
}

func (p parsed) sorted() []string { return slices.Compact(slices.Sorted(slices.Values(p.series))) }

func scrape(t *testing.T, h http.Handler, target int) (p parsed) {
	req, w := httptest.NewRequest(http.MethodGet, "/", nil), httptest.NewRecorder()
	req.SetPathValue("target", fmt.Sprint(target))
	h.ServeHTTP(w, req)
	unzipped, err := gzip.NewReader(w.Body)
	require.NoError(t, err)
	body, err := io.ReadAll(unzipped)
	require.NoError(t, err)
	parser, err := textparse.New(body, w.Header().Get("Content-Type"), nil, textparse.ParserOptions{})
	require.NoError(t, err)
	for {
		entry, err := parser.Next()
		if errors.Is(err, io.EOF) {
			return p
		}
		require.NoError(t, err)
		switch entry {
		case textparse.EntryHelp:
			p.helps++
			continue
		case textparse.EntryHistogram:
			p.histograms++
		case textparse.EntrySeries:
			_, timestamp, _ := parser.Series()
			if timestamp != nil && *timestamp == time.Now().UnixMilli() {
				p.timestamps++
			}
		default:
			continue
		}
		var series labels.Labels
		parser.Labels(&series)
		p.series = append(p.series, series.String())
		if parser.Exemplar(&exemplar.Exemplar{}) {
			p.exemplars++
		}
	}
}

func TestReplayedResponses(t *testing.T) {
	for _, s := range All(0.03) {
		if s.exporter != recordedExporter {
			continue
		}
		t.Run(s.Name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s.targets = 3
				r, err := newReplay(s)
				require.NoError(t, err)
				require.NotEqual(t, scrape(t, r, 1).sorted(), scrape(t, r, 2).sorted(), "two node exporters have the same series")
				for target := range 2 {
					previous := scrape(t, r, target)
					for range r.responses(target) {
						time.Sleep(Interval)
						p := scrape(t, r, target)
						require.Equal(t, s.variant.series(target), len(p.series))
						require.Equal(t, len(p.series), len(p.sorted()), "duplicate series")
						require.Positive(t, p.helps)
						require.Equal(t, s.variant == changingLines, !slices.Equal(previous.sorted(), p.sorted()))
						require.Equal(t, s.variant == changingLines || s.variant == changingOrder, !slices.Equal(previous.series, p.series))
						require.Equal(t, s.variant == timestamps, p.timestamps == len(p.series))
						require.Equal(t, s.variant == exemplars, p.exemplars > 0)
						require.Equal(t, s.variant == nativeHistograms, p.histograms >= busyHistograms)
						previous = p
					}
				}
			})
		})
	}
}
