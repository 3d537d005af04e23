// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package netns

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Delay replaces the link of h with one that delays each frame by at least d, in both directions.
// Call it before the network is used. The frames pass through this process, because some kernels
// lack netem. stop removes the link.
func (w *Net) Delay(h *Host, d time.Duration) (stop func() error, err error) {
	if err := run("ip", "link", "del", h.port); err != nil {
		return nil, err
	}
	outer, err := openTap(h.port)
	if err != nil {
		return nil, err
	}
	inner, err := openTap(h.port + "i")
	if err != nil {
		return nil, errors.Join(err, outer.Close())
	}
	var relays sync.WaitGroup
	stop = func() error {
		defer relays.Wait()
		return errors.Join(outer.Close(), inner.Close())
	}
	for _, step := range []string{
		"link set " + h.port + " master " + w.bridge + " up",
		"link set " + h.port + "i netns " + h.name,
		"-n " + h.name + " link set " + h.port + "i name eth0 up",
		"-n " + h.name + " addr add " + h.Addr + "/24 dev eth0",
	} {
		if err := run("ip", strings.Fields(step)...); err != nil {
			return nil, errors.Join(err, stop())
		}
	}
	relays.Go(func() { relay(inner, outer, d) })
	relays.Go(func() { relay(outer, inner, d) })
	return stop, nil
}

// openTap creates a TAP device that exists until the file is closed.
func openTap(name string) (*os.File, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, fmt.Errorf("TAP device name %s: %w", name, err)
	}
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return nil, errors.Join(fmt.Errorf("create TAP device %s: %w", name, err), unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), name), nil
}

// relay copies frames in order, each after delay, until from is closed.
func relay(from, to *os.File, delay time.Duration) {
	type frame struct {
		data []byte
		due  time.Time
	}
	queue := make(chan frame, 1024)
	go func() {
		defer close(queue)
		buf := make([]byte, 1<<16)
		for {
			n, err := from.Read(buf)
			if err != nil {
				return
			}
			queue <- frame{bytes.Clone(buf[:n]), time.Now().Add(delay)}
		}
	}()
	for f := range queue {
		time.Sleep(time.Until(f.due))
		_, _ = to.Write(f.data) // An unplugged link drops frames.
	}
}
