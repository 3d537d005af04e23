// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package config describes the files that configure a cluster: the pushed configuration, which is
// replicated (bundle.go), and the files that "deucalion init" writes for each machine, which are
// not (nodefiles*.go). It also has the defaults that apply only under a condition (defaults.go).
package config
