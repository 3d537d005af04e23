// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package kubernetes follows the guides for Helm and Kustomize on the Kubernetes of
// test/tools/scripts/kubernetes.sh. "make test-kubernetes" runs it.
//
// Upgrades and scaling must fail no request. Repairs, rollbacks, a forced recovery and a restore
// must keep the data.
package kubernetes
