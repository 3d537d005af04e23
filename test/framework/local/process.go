// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package local runs Deucalion nodes, and stock Prometheus servers to compare them with, as local
// processes. A process can be killed, paused, and restarted with the same data and ports. On
// Linux, no process outlives the program that started it. The package does not depend on package
// testing, so that benchmarks can use it too.
package local

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"
)

// ErrExited is returned when a process exits while the caller waits for it to become ready.
var ErrExited = errors.New("process exited")

// Process is a running or exited child process. Safe for concurrent use.
type Process struct {
	cmd  *exec.Cmd
	done chan struct{}
	err  error // Result of cmd.Wait. Valid once done is closed.
}

// StartProcess starts bin with args and appends its output to the file at logPath. The NAME=value
// pairs in env are added to the inherited environment.
func StartProcess(bin string, args []string, logPath string, env ...string) (*Process, error) {
	log, err := os.OpenFile(logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(bin, args...)
	cmd.Stdout, cmd.Stderr = log, log
	// Exit on the first data race, so that no test can miss it.
	cmd.Env = append(append(os.Environ(), "GORACE=halt_on_error=1"), env...)
	cmd.SysProcAttr = ChildAttributes()
	p := &Process{cmd: cmd, done: make(chan struct{})}
	started := make(chan error, 1)
	go p.run(log, started)
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", bin, err)
	}
	return p, nil
}

// run starts the child and waits for it. It locks the OS thread because Pdeathsig fires when the
// thread that started the child exits, and the Go runtime may terminate unlocked threads.
func (p *Process) run(log *os.File, started chan<- error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer log.Close()
	err := p.cmd.Start()
	started <- err
	if err != nil {
		return
	}
	p.err = p.cmd.Wait()
	close(p.done)
}

// PID returns the process ID.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Done returns a channel that is closed when the process has exited.
func (p *Process) Done() <-chan struct{} { return p.done }

// Signal sends sig to the process. It returns os.ErrProcessDone if the process has exited.
func (p *Process) Signal(sig syscall.Signal) error { return p.cmd.Process.Signal(sig) }

// Kill sends SIGKILL and waits for the process to exit.
func (p *Process) Kill() error {
	err := p.Signal(syscall.SIGKILL)
	<-p.done
	if errors.Is(err, os.ErrProcessDone) {
		return nil
	}
	return err
}

// Stop sends SIGTERM and waits for the process to exit. It returns an error for a non-zero exit
// code. After the timeout, it kills the process and returns an error.
func (p *Process) Stop(timeout time.Duration) error {
	if err := p.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-p.done:
		return p.err
	case <-timer.C:
		return errors.Join(fmt.Errorf("pid %d did not stop within %s, killed", p.PID(), timeout), p.Kill())
	}
}

// Exited reports whether the process has exited and, if so, returns its exit error.
func (p *Process) Exited() (bool, error) {
	select {
	case <-p.done:
		return true, p.err
	default:
		return false, nil
	}
}

// Poll calls f every 20 ms until f returns nil or an error that wraps ErrExited, or until ctx is
// done. The returned error includes f's last errors.
func Poll(ctx context.Context, f func(context.Context) error) error {
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	// The last call may fail only because ctx is done, which would hide the cause.
	var previous error
	for {
		err := f(ctx)
		if err == nil {
			return nil
		}
		if errors.Is(err, ErrExited) {
			return err
		}
		if ctx.Err() != nil {
			return errors.Join(ctx.Err(), previous, err)
		}
		previous = err
		select {
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		case <-ticker.C:
		}
	}
}
