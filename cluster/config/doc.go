// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package config describes the pushed configuration, which is replicated (bundle.go). It also has
// the defaults that apply only under a condition (defaults.go). Package nodefiles describes the
// files of each machine, which are not replicated.
package config
