// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build !faults

package failpoint

// Point does nothing without the build tag "faults".
func Point(Name) {}

// CrashOn does nothing without the build tag "faults".
func CrashOn(_, _ string) {}
