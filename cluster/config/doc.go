// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package config describes the pushed configuration, which is replicated (bundle.go). It also has
// the defaults that apply only under a condition (defaults.go). Package nodefiles describes the
// files of each machine, which are not replicated.
//
// A push has prometheus.yml and the files that it names by relative paths, byte for byte. A path in
// a scrape configuration file starts at that file's directory. Symbolic links within the directory
// are followed. A push is refused if a path or link leaves the directory, or if a relative path
// names a log file or credentials that Prometheus would seek in its working directory.
package config
