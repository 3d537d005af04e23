// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// A signal to the process group of "make cluster" reaches the script twice, because make forwards
// it. It also ends a program that reads the output, such as tee.
func TestClusterScriptStopsItsNodes(t *testing.T) {
	for name, stop := range map[string]func(group int, output *os.File){
		"repeated signal": func(group int, output *os.File) {
			// The output ends when the script exits.
			exited, cancel := context.WithCancel(t.Context())
			go func() {
				defer cancel()
				_, _ = io.Copy(io.Discard, output)
			}()
			for exited.Err() == nil {
				_ = syscall.Kill(-group, syscall.SIGTERM) // The script may have exited.
			}
		},
		"closed output": func(group int, output *os.File) {
			check(t, output.Close())
			check(t, syscall.Kill(-group, syscall.SIGTERM))
		},
	} {
		script, output := startClusterScript(t)
		pids := readPIDs(t, output)
		for _, pid := range pids {
			group, err := syscall.Getpgid(pid)
			check(t, err)
			if group == script.Process.Pid {
				t.Errorf("%s: node %d is in the script's process group, so Ctrl-C would signal it twice", name, pid)
			}
		}
		stop(script.Process.Pid, output)
		_ = script.Wait() // The exit code reports the signal.
		output.Close()
		for _, pid := range pids {
			if syscall.Kill(pid, 0) == nil {
				t.Errorf("%s: node %d is still running", name, pid)
			}
		}
	}
}

func TestClusterScriptLeavesKilledNodesDown(t *testing.T) {
	script, output := startClusterScript(t, "DEUCALION_AUTO_RESTART=false")
	defer output.Close()
	check(t, output.SetReadDeadline(time.Now().Add(time.Minute)))
	pids := readPIDs(t, output)
	lines := bufio.NewScanner(output)
	for i, pid := range pids {
		check(t, syscall.Kill(pid, syscall.SIGKILL))
		// The script would report the restart of a node before the exit of the next one.
		want := fmt.Sprintf("n%d exited", i+1)
		if !lines.Scan() || !strings.HasPrefix(lines.Text(), want) {
			t.Fatalf("got the line %q and the error %v, want %q", lines.Text(), lines.Err(), want)
		}
	}
	_, err := io.Copy(io.Discard, output) // The output ends when the script exits.
	check(t, err)
	if err := script.Wait(); script.ProcessState.ExitCode() != 1 {
		t.Errorf("got %v without any node, want exit code 1", err)
	}
}

func TestClusterScriptRejectsUnknownAutoRestart(t *testing.T) {
	script, output := startClusterScript(t, "DEUCALION_AUTO_RESTART=no")
	defer output.Close()
	if bufio.NewScanner(output).Scan() {
		t.Fatal("the script has started its nodes")
	}
	if err := script.Wait(); script.ProcessState.ExitCode() != 2 {
		t.Errorf("got %v, want exit code 2", err)
	}
}

// startClusterScript starts cluster.sh with nodes that only sleep, and returns its standard output.
func startClusterScript(t *testing.T, env ...string) (*exec.Cmd, *os.File) {
	ready := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(ready.Close)
	_, port, err := net.SplitHostPort(ready.Listener.Addr().String())
	check(t, err)
	node := filepath.Join(t.TempDir(), "node")
	check(t, os.WriteFile(node, []byte("#!/bin/sh\n[ \"$1\" = keygen ] || exec sleep 60\n"), 0o755))
	// macOS has no setsid, so the script must not rely on it.
	check(t, os.WriteFile(filepath.Join(filepath.Dir(node), "setsid"), []byte("#!/bin/sh\nexec \"$@\"\n"), 0o755))

	output, w, err := os.Pipe()
	check(t, err)
	script := exec.CommandContext(t.Context(), "../cluster.sh", node, t.TempDir())
	script.Env = []string{"PATH=" + filepath.Dir(node) + ":" + os.Getenv("PATH"), "DEUCALION_PORTS=" + strings.Repeat(port+" ", 6)}
	script.Env = append(script.Env, env...)
	script.Stdout, script.SysProcAttr = w, &syscall.SysProcAttr{Setpgid: true}
	script.Cancel = func() error { return script.Process.Signal(syscall.SIGTERM) } // It stops the nodes.
	check(t, script.Start())
	check(t, w.Close())
	return script, output
}

// readPIDs reads the output of cluster.sh until all nodes are ready, and returns their process IDs.
func readPIDs(t *testing.T, output *os.File) (pids []int) {
	pattern := regexp.MustCompile(`pid (\d+)`)
	for lines := bufio.NewScanner(output); lines.Scan() && !strings.HasPrefix(lines.Text(), "Ctrl-C"); {
		match := pattern.FindStringSubmatch(lines.Text())
		if match != nil {
			pid, err := strconv.Atoi(match[1])
			check(t, err)
			pids = append(pids, pid)
		}
	}
	if len(pids) != 3 {
		t.Fatalf("got the process IDs %v, want three", pids)
	}
	return pids
}
