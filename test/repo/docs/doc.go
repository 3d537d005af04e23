// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package docs checks that the documentation is complete and matches the repository. The links
// between pages are checked in test/repo/layout, and the documented commands in test/deploy/guides and
// test/deploy/install.
package docs
