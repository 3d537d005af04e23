// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package local

import "syscall"

// ChildAttributes returns the attributes of a child process. There is no parent-death signal, so
// the child stays in the test's process group, where Ctrl-C reaches it.
func ChildAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{} }
