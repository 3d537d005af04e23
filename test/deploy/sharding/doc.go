// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package sharding tests the example in deploy/sharding with real Thanos and HAProxy.
package sharding
