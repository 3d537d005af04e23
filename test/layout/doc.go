// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package layout checks the structure of the repository: the direction of imports, package
// comments, licence headers, and links between documentation pages.
package layout
