// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"net"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// deadChecks is the number of consecutive checks in which the same data must be overdue. Counting
	// checks instead of time keeps a process that was paused from blaming its peers.
	deadChecks = 2
	// quietChecks is the number of checks without an acknowledgment after which a connection is
	// closed together with a dead one.
	quietChecks = 2
)

// watchdog closes connections that have died silently, for example because a firewall has
// forgotten them or drops large packets. Their users then get an error and redial. It watches
// the connections that socketOf accepts.
//
// It judges only by TCP's acknowledgments, which the peer's kernel sends even if the process is
// busy or paused, so it sends nothing and spares slow peers. TCP_USER_TIMEOUT is not used because it
// also closes the connection to a paused peer whose receive buffer is full, and an idle connection
// that loses one keepalive probe.
type watchdog struct {
	onDead func(peer net.Addr) // See Config.Dead.

	mu    sync.Mutex // Protects conns.
	conns map[*watchedConn]struct{}
}

// route identifies the connections that take the same path and serve the same purpose.
type route struct {
	protocol Protocol
	remote   string
}

type watchedConn struct {
	Socket
	route route

	acked   uint64
	quiet   int // Checks since acked last changed.
	overdue int // Consecutive checks among them that found data overdue.
}

// watch adds a connection of protocol p. The first check after its closing removes it again.
func (w *watchdog) watch(raw net.Conn, p Protocol) {
	s, ok := socketOf(raw)
	if !ok {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.conns[&watchedConn{Socket: s, route: route{p, raw.RemoteAddr().String()}}] = struct{}{}
}

// run checks the connections until stop is closed. It skips every second check while no data is
// overdue, so that an idle node wakes up less often.
func (w *watchdog) run(interval time.Duration, stop <-chan struct{}) {
	for wait := interval; ; {
		select {
		case <-stop:
			return
		case <-timeutil.Next(wait):
		}
		wait = 2 * interval
		if w.check() {
			wait = interval
		}
	}
}

// check closes the dead connections. It also closes the quiet connections on their routes, because
// a pool would hand those out next, and each would take as long again to be found dead. It
// reports whether any data was overdue.
func (w *watchdog) check() (overdue bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	dead := map[route]bool{}
	for c := range w.conns {
		if err := c.update(); err != nil {
			delete(w.conns, c)
		} else if c.isDead() {
			dead[c.route] = true
			w.onDead(c.RemoteAddr())
		}
	}
	for c := range w.conns {
		overdue = overdue || c.overdue > 0
		if c.isDead() || dead[c.route] && c.quiet >= quietChecks {
			_ = c.SetLinger(0) // Send a reset, because a FIN would queue behind the undelivered data.
			_ = c.Close()
		}
	}
	return overdue
}

func (c *watchedConn) update() error {
	acked, overdue, err := c.Delivery()
	c.quiet++
	if acked != c.acked {
		c.acked, c.quiet, c.overdue = acked, 0, 0
	}
	c.overdue++
	if !overdue {
		c.overdue = 0
	}
	return err
}

func (c *watchedConn) isDead() bool { return c.overdue >= deadChecks }
