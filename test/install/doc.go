// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package install runs the commands of the installation guide, and of the guides that build on it,
// on simulated machines. It needs root, and the path of the Debian package in DEUCALION_PACKAGE.
// "make release-test" provides both.
package install
