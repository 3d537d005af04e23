// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// inNetns calls fn in a new network namespace that is configured by the given ip(8) commands.
func inNetns(t *testing.T, commands string, fn func() error) error {
	t.Helper()
	if _, err := exec.LookPath("ip"); err != nil || os.Geteuid() != 0 {
		t.Skip("creating a network namespace requires root and ip(8)")
	}
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // Never unlocked, so the thread exits with this goroutine.
		err := syscall.Unshare(syscall.CLONE_NEWNET)
		setup := "link set lo up"
		for _, iface := range []string{"d0", "d1", "docker0"} {
			setup += fmt.Sprintf("; link add %s type veth peer name %sp; link set %sp up; link set %s up", iface, iface, iface, iface)
		}
		for c := range strings.SplitSeq(setup+"; "+commands, ";") {
			if err == nil {
				var out []byte
				if out, err = exec.Command("ip", strings.Fields(c)...).CombinedOutput(); err != nil {
					err = fmt.Errorf("ip %s: %w: %s", c, err, out)
				}
			}
		}
		done <- errors.Join(err, fn())
	}()
	return <-done
}

// TestChooseAddress checks the address that is advertised when none is configured.
func TestChooseAddress(t *testing.T) {
	const docker = "; addr add 172.17.0.1/16 dev docker0"
	for name, tc := range map[string]struct{ network, peers, want string }{
		"private":              {"addr add 10.1.2.3/24 dev d0; route add default via 10.1.2.1", "10.9.9.9", "10.1.2.3"},
		"no peer":              {"addr add 10.1.2.3/24 dev d0; route add default via 10.1.2.1", "", "10.1.2.3"},
		"no default route":     {"addr add 10.1.2.3/24 dev d0", "10.9.9.9", "10.1.2.3"},
		"public IPv4 only":     {"addr add 203.0.113.5/24 dev d0; route add default via 203.0.113.1", "203.0.113.6", "203.0.113.5"},
		"public IPv4, no peer": {"addr add 203.0.113.5/24 dev d0", "", "203.0.113.5"},
		"global IPv6 only":     {"-6 addr add 2001:db8:1::5/64 dev d0 nodad; -6 route add default via 2001:db8:1::1", "2001:db8:1::6", "2001:db8:1::5"},
		"unique local IPv6":    {"-6 addr add fd00::5/64 dev d0 nodad", "", "fd00::5"},
		"container bridge":     {"addr add 203.0.113.5/24 dev d0; route add default via 203.0.113.1" + docker, "", "203.0.113.5"},
		"network of the peers": {
			"addr add 203.0.113.5/24 dev d0; route add default via 203.0.113.1; addr add 10.1.2.3/24 dev d1" + docker,
			"10.1.2.4", "10.1.2.3",
		},
		"among the peers": {"addr add 10.1.2.3/24 dev d0; addr add 10.1.2.9/24 dev d0", "10.1.2.4 10.1.2.9", "10.1.2.9"},
		"own name in hosts file": {
			"addr add 203.0.113.5/24 dev d0; route add default via 203.0.113.1", "127.0.1.1 203.0.113.6", "203.0.113.5",
		},
		"offline, nodes on one machine": {"link set d0 down", "127.0.0.1", "127.0.0.1"},
	} {
		t.Run(name, func(t *testing.T) {
			var a *Advertised
			require.NoError(t, inNetns(t, tc.network, func() (err error) {
				a, err = Advertise("", &net.TCPAddr{IP: net.IPv6unspecified, Port: 9190}, peersOf(tc.peers))
				return err
			}))
			require.Equal(t, net.JoinHostPort(tc.want, "9190"), a.Address)
			require.Equal(t, tc.want, a.ipPort().IP.String())
		})
	}
}

func peersOf(ips string) (peers []string) {
	for _, ip := range strings.Fields(ips) {
		peers = append(peers, net.JoinHostPort(ip, "9190"))
	}
	return peers
}

// A node that advertised a loopback address would be unreachable without any indication why.
func TestLoopbackIsNoAddressForOtherMachines(t *testing.T) {
	for name, tc := range map[string]struct {
		network string
		given   string
		listen  string
	}{
		"listens on loopback":              {"addr add 203.0.113.5/24 dev d0", "", "127.0.0.1"},
		"configured to advertise loopback": {"addr add 203.0.113.5/24 dev d0", "127.0.0.1", "0.0.0.0"},
	} {
		t.Run(name, func(t *testing.T) {
			err := inNetns(t, tc.network, func() error {
				_, err := Advertise(tc.given, &net.TCPAddr{IP: net.ParseIP(tc.listen), Port: 9190}, peersOf("127.0.1.1 203.0.113.6"))
				return err
			})
			require.ErrorContains(t, err, "--cluster.advertise-address=ADDRESS:9190")
			require.ErrorContains(t, err, "203.0.113.6")
		})
	}
}

// A node that starts before its network says what it waits for, and then takes the right address.
func TestWaitForAddress(t *testing.T) {
	for name, network := range map[string]string{
		"no network":       "link set d0 up",
		"container bridge": "addr add 172.17.0.1/16 dev docker0",
		"IPv6 comes first": "-6 addr add 2001:db8:1::5/64 dev d0 nodad; -6 route add default via 2001:db8:1::1",
	} {
		t.Run(name, func(t *testing.T) {
			var a *Advertised
			var waiting error
			require.NoError(t, inNetns(t, network, func() (err error) {
				if a, err = Advertise("", &net.TCPAddr{IP: net.IPv6unspecified, Port: 9190}, peersOf("127.0.1.1 203.0.113.6")); err != nil {
					return err
				}
				waiting = a.Err()
				err = exec.Command("ip", "addr", "add", "203.0.113.5/24", "dev", "d0").Run()
				a.update(a.resolvePeers())
				return err
			}))
			require.ErrorContains(t, waiting, "no route to node address 203.0.113.6")
			require.ErrorContains(t, waiting, "--cluster.advertise-address=ADDRESS:9190")
			require.NoError(t, a.Err())
			require.Equal(t, "203.0.113.5:9190", a.Current())
		})
	}
}
