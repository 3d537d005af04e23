// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package refusals

// Also is the former name of [ExtraSample].
//
// Deprecated: Use ExtraSample.
type Also = ExtraSample
