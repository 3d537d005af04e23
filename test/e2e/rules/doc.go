// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package rules tests the rules API and its commands on real processes.
package rules
