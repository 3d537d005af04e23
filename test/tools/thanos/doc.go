// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build tools

// Package thanos builds Thanos for tests and benchmarks, with the tag slicelabels. It is a separate
// module because Thanos needs another Prometheus version. The replace directives in go.mod are those
// of Thanos's own go.mod; copy them again when you change the version.
package thanos

import _ "github.com/thanos-io/thanos/cmd/thanos"
