// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package local

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// stopTimeout limits the duration of a graceful shutdown.
const stopTimeout = 60 * time.Second

// Server is a program with an HTTP port that can be restarted with the same arguments. Safe for
// concurrent use.
type Server struct {
	// Name identifies the server in messages.
	Name string
	// Addr is the host:port of its HTTP API.
	Addr string
	// Dir is its data directory.
	Dir string
	// Log is the path of the file that receives the output of every run.
	Log string
	// TLS makes its clients use HTTPS, unless it is nil. Set it before the first start.
	TLS *tls.Config
	// Header is added to the requests of its clients. Set it before the first start.
	Header http.Header

	wrapper []string // The command that runs bin, if any.
	bin     string
	args    []string

	mu   sync.Mutex // Protects proc.
	proc *Process   // The most recent process. Nil before the first start.
}

// Client returns a new client for the server's API.
func (s *Server) Client() *client.Client {
	cl := client.New("http://" + s.Addr)
	if s.TLS != nil {
		cl.URL = "https://" + s.Addr
		cl.HTTP.Transport.(*http.Transport).TLSClientConfig = s.TLS.Clone()
	}
	maps.Copy(cl.Header, s.Header)
	return cl
}

// AddFlags appends flags to the server's command line, from its next start on.
func (s *Server) AddFlags(flags ...string) { s.args = slices.Concat(s.args, flags) }

// RemoveFlag removes the flag with the given name, such as "--node.id", from its next start on.
func (s *Server) RemoveFlag(name string) {
	s.args = slices.DeleteFunc(s.Flags(), func(flag string) bool { return flag == name || strings.HasPrefix(flag, name+"=") })
}

// Flags returns the flags of the next start.
func (s *Server) Flags() []string { return slices.Clone(s.args) }

// SetFlags replaces the server's command line, from its next start on.
func (s *Server) SetFlags(flags ...string) { s.args = slices.Clone(flags) }

// SetBinary replaces the server's binary, from its next start on.
func (s *Server) SetBinary(bin string) { s.bin = bin }

// Wrap prepends command to the server's command line. The command must replace itself with the
// server by exec. Call Wrap before the first start.
func (s *Server) Wrap(command ...string) { s.wrapper = slices.Concat(command, s.wrapper) }

// Start starts the server without waiting for it to become ready. The NAME=value pairs in env apply
// to this run only. It fails if the server is already running.
func (s *Server) Start(env ...string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.proc != nil {
		if exited, _ := s.proc.Exited(); !exited {
			return fmt.Errorf("%s: already running", s.Name)
		}
	}
	command := slices.Concat(s.wrapper, []string{s.bin}, s.args)
	proc, err := StartProcess(command[0], command[1:], s.Log, env...)
	if err != nil {
		return fmt.Errorf("%s: %w", s.Name, err)
	}
	s.proc = proc
	return nil
}

// Process returns the most recent process, or nil before the first start.
func (s *Server) Process() *Process {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.proc
}

// PID returns the server's process ID, or 0 if it is not running.
func (s *Server) PID() int {
	if !s.Running() {
		return 0
	}
	return s.Process().PID()
}

// Running reports whether the server has a live process. A paused server counts as running.
func (s *Server) Running() bool {
	p := s.Process()
	if p == nil {
		return false
	}
	exited, _ := p.Exited()
	return !exited
}

// Kill sends SIGKILL and waits for the server to exit. It does nothing if the server is not
// running.
func (s *Server) Kill() error {
	if !s.Running() {
		return nil
	}
	return s.Process().Kill()
}

// Stop shuts the server down with SIGTERM. It returns an error if the exit code is not zero or the
// shutdown takes more than a minute.
func (s *Server) Stop() error {
	if !s.Running() {
		return nil
	}
	if err := s.Process().Stop(stopTimeout); err != nil {
		return fmt.Errorf("%s: %w", s.Name, err)
	}
	return nil
}

// Pause freezes the server with SIGSTOP, so that its connections stay open but it does not respond.
// On a busy machine, threads may keep running briefly after the signal, so on Linux Pause waits
// until all of them have stopped.
func (s *Server) Pause() error {
	if err := s.Process().Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	return Poll(ctx, func(context.Context) error {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", s.PID()))
		for _, name := range threads {
			if stat, _ := os.ReadFile(name); !bytes.Contains(stat, []byte(") T ")) {
				return fmt.Errorf("%s: a thread is still running", s.Name)
			}
		}
		return err
	})
}

// Resume continues a paused server.
func (s *Server) Resume() error { return s.Process().Signal(syscall.SIGCONT) }

// Reload sends SIGHUP to make the server reload its configuration.
func (s *Server) Reload() error { return s.Process().Signal(syscall.SIGHUP) }

// WaitReady waits until /-/ready returns 200. If the process exits first, the error wraps
// ErrExited.
func (s *Server) WaitReady(ctx context.Context) error {
	c := s.Client()
	defer c.Close()
	err := Poll(ctx, func(ctx context.Context) error {
		if exited, err := s.Process().Exited(); exited {
			return fmt.Errorf("%w: %v", ErrExited, err)
		}
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		// With another User-Agent, the node would take this for a load balancer, and delay its shutdown.
		resp, err := c.Do(ctx, http.MethodGet, "/-/ready", http.Header{"User-Agent": {"Deucalion/test"}}, nil)
		if err != nil {
			return err
		}
		return resp.Err()
	})
	if err != nil {
		return fmt.Errorf("%s: not ready: %w", s.Name, err)
	}
	return nil
}
