// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package scrape_test

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"
)

// farm simulates any number of targets. It acts as the nodes' HTTP proxy, so that the target names,
// and therefore the sharding, are the same in every run. It identifies a node by the user name in
// its proxy URL.
type farm struct {
	*httptest.Server

	mu     sync.Mutex // protects visits
	visits []visit
}

type visit struct {
	target, node string
	at           time.Time
}

func newFarm(t *testing.T) *farm {
	f := &farm{}
	f.Server = httptest.NewServer(http.HandlerFunc(f.serve))
	t.Cleanup(f.Close)
	return f
}

// proxy returns the environment variable that makes a node scrape through the farm.
func (f *farm) proxy(node string) string {
	return "HTTP_PROXY=http://" + node + ":x@" + strings.TrimPrefix(f.URL, "http://")
}

func (f *farm) serve(w http.ResponseWriter, r *http.Request) {
	credentials, _ := base64.StdEncoding.DecodeString(strings.TrimPrefix(r.Header.Get("Proxy-Authorization"), "Basic "))
	node, _, _ := strings.Cut(string(credentials), ":")
	f.mu.Lock()
	f.visits = append(f.visits, visit{r.URL.Host, node, time.Now()})
	f.mu.Unlock()
	w.Header().Set("Content-Type", "text/plain; version=0.0.4")
	fmt.Fprintln(w, "answer 42")
}

// since returns the scrapes of each target after the given time, in order.
func (f *farm) since(at time.Time) map[string][]visit {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := map[string][]visit{}
	for _, v := range f.visits {
		if v.at.After(at) {
			out[v.target] = append(out[v.target], v)
		}
	}
	return out
}

// owners returns the node that scraped each target in the last 2.5 intervals. It returns an error
// unless each target was scraped by exactly one node, at least twice. One scrape is not enough,
// because a node that has just started may scrape a target once before leaving it to another node.
func (f *farm) owners() (map[string]string, error) {
	out := map[string]string{}
	for target, visits := range f.since(time.Now().Add(-interval * 5 / 2)) {
		for _, v := range visits {
			if v.node != visits[0].node {
				return nil, fmt.Errorf("%s was scraped by %s and %s", target, visits[0].node, v.node)
			}
		}
		if len(visits) > 1 {
			out[target] = visits[0].node
		}
	}
	if len(out) != targets {
		return nil, fmt.Errorf("%d of %d targets were scraped twice", len(out), targets)
	}
	return out, nil
}
