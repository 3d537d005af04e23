// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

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
