// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	_ "embed"
	"net/http"
)

// ownPaths holds the OpenAPI descriptions of the endpoints that Prometheus lacks, formatted as
// entries of the "paths" object.
//
//go:embed openapi.yaml
var ownPaths []byte

// withOwnPaths inserts ownPaths into the OpenAPI document that next serves.
func withOwnPaths(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) { next(openAPIWriter{w}, r) }
}

type openAPIWriter struct{ http.ResponseWriter }

// Write implements io.Writer. It relies on the document being written in a single call.
func (d openAPIWriter) Write(b []byte) (int, error) {
	paths := []byte("\npaths:\n")
	_, err := d.ResponseWriter.Write(bytes.Replace(b, paths, append(paths, ownPaths...), 1))
	return len(b), err
}
