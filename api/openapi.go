// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	_ "embed"
	"net/http"

	"github.com/grafana/regexp"
)

// ownPaths holds the OpenAPI descriptions of the endpoints that Prometheus lacks, formatted as
// entries of the "paths" object.
//
//go:embed openapi.yaml
var ownPaths []byte

// stockTSDBStatus matches Prometheus's description of a path that ownPaths extends.
var stockTSDBStatus = regexp.MustCompile(`\n {4}/status/tsdb:(\n {5}.*)+`)

// stockRule is the last line of Prometheus's schema of a rule, and heldProperty extends that schema.
const (
	stockRule    = "\n                        description: Rule definition.\n"
	heldProperty = `                        properties:
                            held: {type: string, enum: [full], description: 'Set to full while the rule is paused, because it reads series from remote write or OTLP during or just after an outage, or history that a migration has yet to import.'}
`
)

// withOwnPaths inserts ownPaths into the OpenAPI document that next serves.
func withOwnPaths(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) { next(openAPIWriter{w}, r) }
}

type openAPIWriter struct{ http.ResponseWriter }

// Write implements io.Writer. It relies on the document being written in a single call.
func (d openAPIWriter) Write(b []byte) (int, error) {
	paths := []byte("\npaths:\n")
	document := bytes.Replace(stockTSDBStatus.ReplaceAll(b, nil), []byte(stockRule), []byte(stockRule+heldProperty), 1)
	_, err := d.ResponseWriter.Write(bytes.Replace(document, paths, append(paths, ownPaths...), 1))
	return len(b), err
}
