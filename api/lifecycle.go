// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"fmt"
	"net/http"
	"sync/atomic"
)

// LifecycleOptions configures /-/reload and /-/quit.
type LifecycleOptions struct {
	// Enable enables both endpoints.
	Enable bool
	// Reload reloads the configuration and returns once it is in effect.
	Reload func() error
	// Quit starts a shutdown and returns immediately.
	Quit func()
}

// lifecycle serves the endpoints that reload and shut down this node.
type lifecycle struct {
	opts    LifecycleOptions
	metrics *metrics
}

// routes registers /-/reload and /-/quit. They respond with 403 unless they are enabled.
func (a lifecycle) routes(mux router, prefix string) {
	for name, h := range map[string]http.HandlerFunc{"/-/reload": a.reload, "/-/quit": a.quit()} {
		if !a.opts.Enable {
			h = func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(http.StatusForbidden)
				fmt.Fprint(w, "Lifecycle API is not enabled.")
			}
		}
		h = a.metrics.instrument(name, h)
		mux.Handle("POST "+prefix+name, h)
		mux.Handle("PUT "+prefix+name, h)
		mux.Handle("GET "+prefix+name, a.metrics.instrument(name, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusMethodNotAllowed)
			fmt.Fprint(w, "Only POST or PUT requests allowed")
		}))
	}
}

// reload reloads the configuration of this node only.
func (a lifecycle) reload(w http.ResponseWriter, _ *http.Request) {
	if err := a.opts.Reload(); err != nil {
		http.Error(w, fmt.Sprintf("failed to reload config: %s", err), http.StatusInternalServerError)
	}
}

// quit returns a handler that shuts down this node on the first request.
func (a lifecycle) quit() http.HandlerFunc {
	var requested atomic.Bool
	return func(w http.ResponseWriter, _ *http.Request) {
		if requested.Swap(true) {
			fmt.Fprint(w, "Termination already in progress.")
			return
		}
		fmt.Fprint(w, "Requesting termination... Goodbye!")
		a.opts.Quit()
	}
}
