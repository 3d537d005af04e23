// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package kubernetes follows the guides for Helm and Kustomize on the Kubernetes of
// test/tools/scripts/kubernetes.sh. "make test-kubernetes" runs it.
package kubernetes
