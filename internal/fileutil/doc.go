// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package fileutil locks data directories (dirlock.go), reads memory-mapped files without the risk
// of a crash (mapped.go), and manages the temporary directories of commands (workdir*.go).
package fileutil
