// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"net/http"
	"net/http/pprof"

	"github.com/felixge/fgprof"
)

// debugRoutes registers the profiling endpoints. It strips the route prefix, because net/http/pprof
// inspects the path.
func (a *API) debugRoutes(mux router, prefix string) {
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

// oneAtATime rejects a request while another is running, because fgprof stops all goroutines 99
// times per second.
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
