// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package netns simulates hosts with Linux network namespaces, so that tests can inject real
// network faults between processes. Each host has an address on a bridge that the test can also
// reach, a link that can be unplugged, and its own packet filter. The package requires root,
// iproute2 and iptables.
package netns

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// Net is a network bridge and the hosts attached to it.
type Net struct {
	// Addr is the IP address at which the hosts reach the test process.
	Addr string
	// Hosts has one entry per namespace.
	Hosts []*Host

	bridge string
	lock   *os.File // Lock file, held until Close.
}

// Host is a network namespace attached to the bridge.
type Host struct {
	// Addr is the host's IP address.
	Addr string

	name, port string // Names of the namespace and of the bridge side of its veth pair.
}

// ErrUnavailable indicates that namespaces cannot be created, because the process is not root or a
// required program is missing.
var ErrUnavailable = errors.New("network namespaces are unavailable")

// Check returns an error that wraps ErrUnavailable if a Net cannot be created on this machine.
func Check() error {
	if os.Geteuid() != 0 {
		return fmt.Errorf("%w: not root", ErrUnavailable)
	}
	for _, program := range []string{"ip", "iptables", "nsenter"} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf(`%w: %w; run "make deps"`, ErrUnavailable, err)
		}
	}
	return nil
}

// lockDir holds one lock file per network. It does not depend on TMPDIR, because networks are shared
// by the whole machine.
const lockDir = "/run/deucalion-netns"

// Create creates a bridge with n hosts, in the first subnet that no other test on the machine uses.
func Create(n int) (*Net, error) {
	if err := Check(); err != nil {
		return nil, err
	}
	if n < 1 || n > 200 {
		return nil, fmt.Errorf("a network must have 1 to 200 hosts, got %d", n)
	}
	for number := range 256 {
		w, err := create(number, n)
		if !errors.Is(err, errInUse) {
			return w, err
		}
	}
	return nil, errors.New("all test networks are in use")
}

var errInUse = errors.New("the network is in use")

// create creates the network with the given number, unless it is in use. It removes any leftovers
// of an earlier process that used the number.
func create(number, n int) (*Net, error) {
	w := &Net{Addr: fmt.Sprintf("10.213.%d.1", number), bridge: fmt.Sprintf("deucalion%d", number)}
	for i := range n {
		w.Hosts = append(w.Hosts, &Host{
			Addr: fmt.Sprintf("10.213.%d.%d", number, 11+i),
			name: fmt.Sprintf("deucalion%d-%d", number, i+1),
			port: fmt.Sprintf("dcl%dp%d", number, i+1),
		})
	}
	if err := w.acquire(number); err != nil {
		return nil, err
	}
	_ = w.remove()
	if err := w.up(); err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return w, nil
}

func (w *Net) up() error {
	steps := []string{
		"link add " + w.bridge + " type bridge",
		"addr add " + w.Addr + "/24 dev " + w.bridge,
		"link set " + w.bridge + " up",
	}
	for _, h := range w.Hosts {
		steps = append(steps,
			"netns add "+h.name,
			"link add "+h.port+" type veth peer name eth0 netns "+h.name,
			"link set "+h.port+" master "+w.bridge+" up",
			"-n "+h.name+" link set lo up",
			"-n "+h.name+" addr add "+h.Addr+"/24 dev eth0",
			"-n "+h.name+" link set eth0 up",
		)
	}
	for _, step := range steps {
		if err := run("ip", strings.Fields(step)...); err != nil {
			return err
		}
	}
	return nil
}

// acquire takes a file lock that stops other processes from using the network number.
func (w *Net) acquire(number int) (err error) {
	if err := os.MkdirAll(lockDir, 0o755); err != nil {
		return err
	}
	path := filepath.Join(lockDir, fmt.Sprint(number))
	if w.lock, err = os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600); err != nil {
		return err
	}
	err = syscall.Flock(int(w.lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		err = errInUse
	}
	if err != nil {
		return errors.Join(fmt.Errorf("lock %s: %w", path, err), w.lock.Close())
	}
	return nil
}

// Close removes the bridge and the namespaces. Processes in them should have exited. Close is
// idempotent.
func (w *Net) Close() error {
	if w.lock == nil {
		return nil
	}
	lock := w.lock
	w.lock = nil
	return errors.Join(w.remove(), lock.Close())
}

func (w *Net) remove() error {
	var errs []error
	for _, h := range w.Hosts {
		// Delete the veth pair explicitly, because a namespace and its links persist as long as a
		// process runs in it.
		errs = append(errs, unlink(h.port))
		if _, err := os.Stat("/run/netns/" + h.name); err == nil {
			errs = append(errs, run("ip", "netns", "del", h.name))
		}
	}
	return errors.Join(append(errs, unlink(w.bridge))...)
}

// unlink deletes a network link if it exists. It tolerates the kernel deleting the link
// concurrently.
func unlink(name string) error {
	there := func() bool {
		_, err := os.Stat("/sys/class/net/" + name)
		return err == nil
	}
	if !there() {
		return nil
	}
	if err := run("ip", "link", "del", name); err != nil && there() {
		return err
	}
	return nil
}

// Command returns the command prefix that runs a program on the host.
func (h *Host) Command() []string { return []string{"ip", "netns", "exec", h.name} }

// Unplug takes the host's link down, which silently drops all traffic in both directions.
func (h *Host) Unplug() error { return run("ip", "link", "set", h.port, "down") }

// Plug brings the host's link back up.
func (h *Host) Plug() error { return run("ip", "link", "set", h.port, "up") }

// Filter runs iptables on the host with the given arguments.
func (h *Host) Filter(args ...string) error {
	return run(h.Command()[0], slices.Concat(h.Command()[1:], []string{"iptables", "-w"}, args)...)
}

func run(name string, args ...string) error {
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}
