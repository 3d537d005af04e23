// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bufio"
	"context"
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
)

// A signal to the process group of "make cluster" reaches the script twice, because make forwards
// it. It also ends a program that reads the output, such as tee.
func TestClusterScriptStopsItsNodes(t *testing.T) {
	ready := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer ready.Close()
	_, port, err := net.SplitHostPort(ready.Listener.Addr().String())
	check(t, err)
	node := filepath.Join(t.TempDir(), "node")
	check(t, os.WriteFile(node, []byte("#!/bin/sh\n[ \"$1\" = keygen ] || exec sleep 60\n"), 0o755))
	// macOS has no setsid, so the script must not rely on it.
	check(t, os.WriteFile(filepath.Join(filepath.Dir(node), "setsid"), []byte("#!/bin/sh\nexec \"$@\"\n"), 0o755))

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
		output, w, err := os.Pipe()
		check(t, err)
		script := exec.CommandContext(t.Context(), "../cluster.sh", node, t.TempDir())
		script.Env = []string{"PATH=" + filepath.Dir(node) + ":" + os.Getenv("PATH"), "DEUCALION_PORTS=" + strings.Repeat(port+" ", 6)}
		script.Stdout, script.SysProcAttr = w, &syscall.SysProcAttr{Setpgid: true}
		check(t, script.Start())
		check(t, w.Close())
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
