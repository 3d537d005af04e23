// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/pprof"
	"sync/atomic"

	"github.com/felixge/fgprof"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/prometheus/util/httputil"

	"github.com/deucaliondb/deucalion/api/federate"
	"github.com/deucaliondb/deucalion/internal/query/admission"
)

// rootRoutes adds what says how this process is.
func (a *API) rootRoutes(mux *http.ServeMux, prefix string) {
	handle := func(path string, h http.HandlerFunc) {
		mux.Handle("GET "+prefix+path, a.metrics.instrument(path, h))
	}
	handle("/version", a.version)
	handle("/-/healthy", a.healthy)
	handle("/-/ready", a.ready)
	metrics := promhttp.HandlerFor(a.cfg.Gatherer, promhttp.HandlerOpts{Registry: a.cfg.Registerer})
	handle("/metrics", promhttp.InstrumentMetricHandler(a.cfg.Registerer, metrics).ServeHTTP)
}

// dataRoutes adds what answers from stored data outside of /api/v1.
func (a *API) dataRoutes(mux *http.ServeMux, prefix string) {
	handle := func(path, name string, h http.Handler) {
		mux.Handle("GET "+prefix+path, a.metrics.instrument(name, a.read(name, h.ServeHTTP)))
	}
	handle("/federate", "/federate", httputil.CompressionHandler{Handler: federate.New(federate.Config{
		Queryable:      labelsView{a.cfg.Budget.Charge(a.cfg.FSM, admission.Exposed), a.externalLabels, false},
		Parser:         a.cfg.Parser,
		Lookback:       a.cfg.LookbackDelta,
		ExternalLabels: a.externalLabels,
		Logger:         a.logger.With("component", "federation"),
		Registerer:     a.cfg.Registerer,
	})})
	if a.cfg.Pages.ConsoleTemplates != "" { // which http.Dir would take for the working directory
		handle("/consoles/{path...}", "/consoles/*filepath", withPath(http.HandlerFunc(pages{a}.console)))
	}
}

// healthy says that the process runs, whatever the state of the cluster: restarting it would not help a cluster that
// has no leader.
func (a *API) healthy(w http.ResponseWriter, r *http.Request) {
	w.WriteHeader(http.StatusOK)
	if r.Method != http.MethodHead {
		fmt.Fprintf(w, "%s is Healthy.\n", appName)
	}
}

func (a *API) version(w http.ResponseWriter, _ *http.Request) {
	if err := json.NewEncoder(w).Encode(a.cfg.Status.BuildInfo); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

// debugRoutes serves the profiles of net/http/pprof, which looks at the path itself and so must not see the prefix.
func (a *API) debugRoutes(mux *http.ServeMux, prefix string) {
	handle := func(path string, h http.Handler) {
		for _, method := range []string{"GET ", "POST "} {
			mux.Handle(method+prefix+"/debug/"+path, http.StripPrefix(prefix, h))
		}
	}
	handle("", http.NotFoundHandler())
	handle("pprof", http.RedirectHandler(prefix+"/debug/pprof/", http.StatusMovedPermanently))
	handle("pprof/", http.HandlerFunc(pprof.Index))
	handle("pprof/cmdline", http.HandlerFunc(pprof.Cmdline))
	handle("pprof/profile", http.HandlerFunc(pprof.Profile))
	handle("pprof/symbol", http.HandlerFunc(pprof.Symbol))
	handle("pprof/trace", http.HandlerFunc(pprof.Trace))
	handle("pprof/fgprof", oneAtATime(fgprof.Handler()))
}

// oneAtATime refuses requests while one is under way: fgprof stops all goroutines 99 times a second.
func oneAtATime(next http.Handler) http.Handler {
	slot := make(chan struct{}, 1)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case slot <- struct{}{}:
			defer func() { <-slot }()
			next.ServeHTTP(w, r)
		default:
			http.Error(w, "fgprof profiling already in use", http.StatusInternalServerError)
		}
	})
}

// LifecycleOptions are for /-/reload and /-/quit.
type LifecycleOptions struct {
	// Enable opens them.
	Enable bool
	// Reload reads the configuration again and returns when it is in force.
	Reload func() error
	// Quit asks the process to end and returns at once.
	Quit func()
}

// lifecycle reloads and ends this node.
type lifecycle struct{ *API }

// routes adds /-/reload and /-/quit, which answer 403 unless they are enabled.
func (a lifecycle) routes(mux *http.ServeMux, prefix string) {
	for name, h := range map[string]http.HandlerFunc{"/-/reload": a.reload, "/-/quit": a.quit()} {
		if !a.cfg.Lifecycle.Enable {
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

// reload reads the configuration of this node again.
func (a lifecycle) reload(w http.ResponseWriter, _ *http.Request) {
	if err := a.cfg.Lifecycle.Reload(); err != nil {
		http.Error(w, fmt.Sprintf("failed to reload config: %s", err), http.StatusInternalServerError)
	}
}

// quit ends this node, once.
func (a lifecycle) quit() http.HandlerFunc {
	var asked atomic.Bool
	return func(w http.ResponseWriter, _ *http.Request) {
		if asked.Swap(true) {
			fmt.Fprint(w, "Termination already in progress.")
			return
		}
		fmt.Fprint(w, "Requesting termination... Goodbye!")
		a.cfg.Lifecycle.Quit()
	}
}
