// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package local

import "syscall"

// ChildAttributes returns the attributes of a child process. The child has its own process group,
// so that Ctrl-C reaches only the test, and is killed when the thread that started it exits.
func ChildAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
