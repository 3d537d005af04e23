// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// This empty file lets the compiler accept the go:linkname declaration, which has no body.
