// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/route"
)

// Endpoints returns the path patterns that the routers serve with cfg, and the gRPC methods.
func Endpoints(cfg Config) (paths, methods []string, err error) {
	a := newAPI(cfg)
	routes, err := a.routes()
	for service, info := range a.newGRPC(routes).GetServiceInfo() {
		for _, m := range info.Methods {
			methods = append(methods, "/"+service+"/"+m.Name)
		}
	}
	return a.paths, methods, err
}

// StockHandler returns Prometheus's own handlers for cfg, without the prefix /api/v1.
func StockHandler(cfg Config) http.Handler {
	cfg.Registerer = prometheus.NewRegistry()
	stock := route.New()
	newAPI(cfg).prometheus.Register(stock)
	return stock
}
