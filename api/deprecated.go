// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

// Comparer is the former name of [ConsistencyChecker].
//
// Deprecated: Use ConsistencyChecker.
type Comparer = ConsistencyChecker

// Level is the former name of [ConsistencyLevel].
//
// Deprecated: Use ConsistencyLevel.
type Level = ConsistencyLevel

// ParseLevel is the former name of [ParseConsistencyLevel].
//
// Deprecated: Use ParseConsistencyLevel.
func ParseLevel(s string) (ConsistencyLevel, error) { return ParseConsistencyLevel(s) }
