// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"
)

// targetFarm simulates any number of targets. It acts as the HTTP proxy of the scrape
// configuration, so the targets have the same addresses, and therefore the same owners, in every
// run. Nodes identify themselves with the X-Node header.
type targetFarm struct {
	*httptest.Server
	handler http.HandlerFunc // If nil, every target serves a single gauge.
	window  time.Duration    // Long enough for each target to be scraped at least twice.

	mu      sync.Mutex // Protects scrapes.
	scrapes map[string][]scrapeRequest
}

type scrapeRequest struct {
	node string
	at   time.Time
}

func newFarm(t *testing.T) *targetFarm {
	f := &targetFarm{window: 3 * time.Second, scrapes: map[string][]scrapeRequest{}}
	f.Server = httptest.NewServer(http.HandlerFunc(f.serve))
	t.Cleanup(f.Close)
	return f
}

func (f *targetFarm) serve(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	f.scrapes[r.URL.Host] = append(f.scrapes[r.URL.Host], scrapeRequest{r.Header.Get("X-Node"), time.Now()})
	f.mu.Unlock()
	if f.handler != nil {
		f.handler(w, r)
		return
	}
	w.Header().Set("Content-Type", "text/plain; version=0.0.4")
	fmt.Fprintln(w, "answer 42")
}

// requests returns the scrapes of each target after since.
func (f *targetFarm) requests(since time.Time) map[string][]scrapeRequest {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := map[string][]scrapeRequest{}
	for target, all := range f.scrapes {
		for _, v := range all {
			if v.at.After(since) {
				out[target] = append(out[target], v)
			}
		}
	}
	return out
}

// owners returns the node that has scraped each target after since. It fails unless there are n
// targets, and each was scraped at least twice and by only one node.
func (f *targetFarm) owners(since time.Time, n int) (map[string]string, error) {
	visits := f.requests(since)
	if len(visits) != n {
		return nil, fmt.Errorf("%d of %d targets were scraped", len(visits), n)
	}
	out := map[string]string{}
	for target, all := range visits {
		for _, v := range all {
			if v.node != all[0].node {
				return nil, fmt.Errorf("%s was scraped by %s and %s", target, all[0].node, v.node)
			}
		}
		if len(all) < 2 {
			return nil, fmt.Errorf("%s was scraped once", target)
		}
		out[target] = all[0].node
	}
	return out, nil
}
