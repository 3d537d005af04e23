// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package manifests renders the chart in deploy/helm with Helm's libraries and compares the result
// with deploy/kubernetes. It also loads the Compose file with Compose's library. It is a separate
// module to keep those dependencies out of the main module.
package manifests
