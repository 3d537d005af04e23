// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package layout checks the structure of the repository: the direction of imports, package
// comments, license headers, links between documentation pages, and references to tests by name.
package layout
