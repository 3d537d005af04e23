// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fault

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/deucaliondb/deucalion/test/framework/local"
)

// filler is the name of the file that fills a node's disk.
const filler = "filler"

// diskFaults returns the faults that make a disk full, slow, broken or lost.
func diskFaults() []Fault {
	return []Fault{
		{Name: "disk full", Weight: 2, Do: onOneNode(fill)},
		{Name: "slow fsync (50 to 500 ms)", Weight: 2, Do: onOneNode(slowSync)},
		{Name: "hanging fsync", Weight: 1, Do: onOneNode(hangSync)},
		{Name: "failing fsync (EIO)", Weight: 2, Do: onOneNode(failSync)},
		{Name: "disk lost (kill -9, empty directory)", Weight: 2, Do: onOneNode(wipe)},
	}
}

// fill uses up a node's free disk space. Half of the time it leaves 40 MiB, otherwise nothing.
func fill(ctx context.Context, n *Nemesis, node *Node) error {
	leave := int64(0)
	if n.rng.IntN(2) == 0 {
		leave = 40 << 20
	}
	path := filepath.Join(node.Dir, filler)
	err := allocateFreeSpace(path, leave)
	if err == nil {
		n.hold(ctx, time.Second, 4*time.Second)
	}
	return errors.Join(err, os.Remove(path))
}

func allocateFreeSpace(path string, leave int64) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer f.Close()
	for size := int64(0); ; {
		var s syscall.Statfs_t
		if err := syscall.Statfs(path, &s); err != nil {
			return err
		}
		free := int64(s.Bavail*uint64(s.Bsize)) - leave
		if free <= 0 {
			return nil
		}
		err := fallocate(f, size, free)
		// The node writes concurrently.
		if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EINTR) {
			continue
		}
		if err != nil {
			return fmt.Errorf("fill %s: %w", path, err)
		}
		size += free
	}
}

func slowSync(ctx context.Context, n *Nemesis, node *Node) error {
	delay := 50 + n.rng.IntN(450)
	return node.inject(ctx, fmt.Sprintf("delay_enter=%d", delay*1000), func() {
		n.hold(ctx, 2*time.Second, 6*time.Second)
	})
}

const (
	// exitTimeout is how long a node with a broken disk may keep running. It covers the shutdown
	// on an overloaded machine.
	exitTimeout = 20 * time.Second
	// exitGrace is how long the process may take to disappear after strace has detached.
	exitGrace = 15 * time.Second
)

// hangSync blocks every fsync of a node for long enough that a leader is replaced. The node must not
// exit.
func hangSync(ctx context.Context, n *Nemesis, node *Node) error {
	hang := 2 * n.System.timeouts.election
	pid := node.PID()
	err := node.inject(ctx, fmt.Sprintf("delay_enter=%d", hang.Microseconds()), func() { n.hold(ctx, hang, hang+time.Second) })
	if err == nil && ctx.Err() == nil && node.PID() != pid {
		err = errors.New("the node exited because its disk hung")
	}
	return err
}

// failSync makes every fsync of a node fail. Data written since the last successful fsync may be
// lost, so the node must exit without acknowledging any of it.
func failSync(ctx context.Context, _ *Nemesis, node *Node) error {
	return node.injectUntilExit(ctx, "error=EIO")
}

// errStillRunning means that a node did not exit although its disk is unusable.
var errStillRunning = errors.New("still running")

// injectUntilExit applies a strace injection to every fsync of a node and waits for the node to
// exit. The injection always triggers, because the workload makes every node write its log
// continuously.
func (n *Node) injectUntilExit(ctx context.Context, injection string) error {
	pid := n.PID()
	if pid == 0 {
		return nil
	}
	gone, inARow := func() bool { return n.PID() != pid }, 0
	var exited bool
	err := n.inject(ctx, injection, func() {
		exited = until(ctx, exitTimeout, func() bool {
			if inARow++; !exiting(pid) {
				inARow = 0
			}
			return inARow == 3 || gone()
		})
	})
	if err != nil || ctx.Err() != nil {
		return err
	}
	if !exited || !until(ctx, exitGrace, gone) {
		return fmt.Errorf("%s: %w after injecting %s into fsync", n.Name, errStillRunning, injection)
	}
	return nil
}

// until polls cond and reports whether it became true before the timeout.
func until(ctx context.Context, timeout time.Duration, cond func() bool) bool {
	end := time.Now().Add(timeout)
	for !cond() {
		if time.Now().After(end) || ctx.Err() != nil {
			return false
		}
		pause(ctx, 50*time.Millisecond)
	}
	return true
}

// exiting reports whether a process has called exit and all of its remaining threads are dead or
// stopped by strace. strace keeps a thread in a delayed system call until the delay is over.
func exiting(pid int) bool {
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	if err != nil {
		return false
	}
	for _, file := range threads {
		text, err := os.ReadFile(file)
		if errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ESRCH) { // The thread has exited.
			continue
		}
		_, state, _ := strings.Cut(string(text), ") ")
		if err != nil || state == "" || !strings.Contains("tZX", state[:1]) {
			return false
		}
	}
	return true
}

// inject applies a strace injection to every fsync of a node's process while during runs.
func (n *Node) inject(ctx context.Context, injection string, during func()) error {
	pid := n.PID()
	if pid == 0 {
		return nil
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	cmd := exec.CommandContext(ctx, "strace", "-f", "-qqq", "-o", "/dev/null", "-p", fmt.Sprint(pid),
		"-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:"+injection)
	var message strings.Builder
	cmd.Stderr = &message
	cmd.SysProcAttr = local.ChildAttributes()
	// SIGTERM makes strace detach unless it is delaying a call. The SIGKILL after WaitDelay always
	// does.
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = time.Second
	if err := cmd.Start(); err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { done <- cmd.Wait() }()
	during()
	select {
	case err := <-done:
		if n.PID() == pid {
			return fmt.Errorf("strace exited early: %w: %s", err, message.String())
		}
	default:
		stop()
		<-done
	}
	return nil
}

// wipe kills a node and deletes its data, which the node must then recover from its peers.
func wipe(ctx context.Context, n *Nemesis, node *Node) error {
	if err := node.Kill(); err != nil {
		return err
	}
	if err := node.empty(); err != nil {
		return err
	}
	n.hold(ctx, 10*time.Millisecond, 2*time.Second)
	return nil
}

// empty deletes the contents of a node's data directory. The directory itself is a mount point.
func (n *Node) empty() error {
	entries, err := os.ReadDir(n.Dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := os.RemoveAll(filepath.Join(n.Dir, e.Name())); err != nil {
			return err
		}
	}
	return nil
}
