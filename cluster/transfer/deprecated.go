// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package transfer is the former name of package files.
//
// Deprecated: Use github.com/deucaliondb/deucalion/cluster/files.
package transfer

import (
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/files"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

type (
	// Kind is an alias of [files.Kind].
	Kind = files.Kind
	// Note is an alias of [files.ProgressFunc].
	Note = files.ProgressFunc
	// Server is an alias of [files.Server].
	Server = files.Server
	// Set is an alias of [files.Set].
	Set = files.Set
	// Source is an alias of [files.Source].
	Source = files.Source
	// Streamer is an alias of [files.Streamer].
	Streamer = files.Streamer
)

const (
	// PartSuffix is [files.PartSuffix].
	PartSuffix = files.PartSuffix
	// Path is [files.Path].
	Path = files.Path
)

// ErrWrongBytes is [files.ErrChecksumMismatch].
var ErrWrongBytes = files.ErrChecksumMismatch

// IsFull calls [files.IsFull].
func IsFull(err error) bool { return files.IsFull(err) }

// PartOf calls [files.PartOf].
func PartOf(name string, f blocks.File) string { return files.PartOf(name, f) }

// NewServer calls [files.NewServer].
func NewServer(kinds map[string]Kind, maxRate int64, sent prometheus.Counter, logger *slog.Logger) *Server {
	return files.NewServer(kinds, maxRate, sent, logger)
}
