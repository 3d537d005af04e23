// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package power_test

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"testing"

	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// namespaceEnv marks the process that runs in the private mount namespace.
const namespaceEnv = "DEUCALION_POWER_NAMESPACE"

// errNamespace is the reason why this process has no private mount namespace, or nil if it has one.
var errNamespace error

// TestMain runs the tests in a child process with a private mount namespace, so that the kernel
// releases all mounts and loop devices even if the tests are killed.
func TestMain(m *testing.M) {
	if os.Getenv(namespaceEnv) != "" {
		harness.Main(m)
		return
	}
	runtime.LockOSThread() // Pdeathsig fires when the thread that started the child exits.
	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Env = append(os.Environ(), namespaceEnv+"=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	// With Unshareflags, Go also stops the propagation of mounts to the parent's namespace.
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	if errNamespace = cmd.Start(); errNamespace != nil {
		os.Exit(m.Run())
	}
	if err := cmd.Wait(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
