// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package goinstall tests that "go install" with a version builds a working server. Unlike a build in
// a clone, that fails if go.mod has a replace or exclude directive, if a file is not allowed in a
// module, or if the build needs a file that git ignores.
package goinstall
