// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package balancers_test

import (
	"context"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/dns/dnsmessage"

	"github.com/deucaliondb/deucalion/test/framework/netns"
)

// createNetwork returns a network with the given number of hosts, or skips the test.
func createNetwork(t *testing.T, hosts int) *netns.Net {
	t.Helper()
	if err := netns.Check(); err != nil {
		t.Skip(err)
	}
	network, err := netns.Create(hosts)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, network.Close()) })
	return network
}

// nameServer is a DNS server that rotates the addresses of a name with each answer.
type nameServer struct {
	ip      string
	silent  atomic.Bool // Drops all queries.
	queries atomic.Int64

	mu      sync.Mutex
	records map[string][]string
	answers map[string]int // The number of answers per name.
}

// startNameServer listens on the test's own address in network, because resolv.conf cannot name
// another port than 53.
func startNameServer(t *testing.T, network *netns.Net) *nameServer {
	t.Helper()
	s := &nameServer{ip: network.Addr, records: map[string][]string{}, answers: map[string]int{}}
	conn, err := new(net.ListenConfig).ListenPacket(t.Context(), "udp", s.ip+":53")
	require.NoError(t, err)
	var serving sync.WaitGroup
	serving.Go(func() { s.serve(conn) })
	t.Cleanup(func() {
		require.NoError(t, conn.Close())
		serving.Wait()
	})
	return s
}

// set replaces the addresses of a name. Without addresses, the name does not exist.
func (s *nameServer) set(name string, ips ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.records[name] = slices.Clone(ips)
}

func (s *nameServer) serve(conn net.PacketConn) {
	buf := make([]byte, 4096)
	for {
		n, from, err := conn.ReadFrom(buf)
		if err != nil {
			return
		}
		s.queries.Add(1)
		var query dnsmessage.Message
		if s.silent.Load() || query.Unpack(buf[:n]) != nil || len(query.Questions) != 1 {
			continue
		}
		if response, err := s.answer(query.ID, query.Questions[0]).Pack(); err == nil {
			_, _ = conn.WriteTo(response, from) // The client repeats its query.
		}
	}
}

func (s *nameServer) answer(id uint16, q dnsmessage.Question) *dnsmessage.Message {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := &dnsmessage.Message{
		Header:    dnsmessage.Header{ID: id, Response: true, Authoritative: true, RecursionAvailable: true},
		Questions: []dnsmessage.Question{q},
	}
	name := strings.TrimSuffix(q.Name.String(), ".")
	ips := s.records[name]
	if len(ips) == 0 {
		m.RCode = dnsmessage.RCodeNameError
	}
	if q.Type != dnsmessage.TypeA {
		return m
	}
	s.answers[name]++
	for i := range ips {
		ip := netip.MustParseAddr(ips[(s.answers[name]+i)%len(ips)])
		m.Answers = append(m.Answers, dnsmessage.Resource{
			Header: dnsmessage.ResourceHeader{Name: q.Name, Class: dnsmessage.ClassINET},
			Body:   &dnsmessage.AResource{A: ip.As4()},
		})
	}
	return m
}

// resolver returns a resolver that asks only s.
func (s *nameServer) resolver() *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "udp", s.ip+":53")
	}}
}

// wrapper returns a command prefix for a program that asks only s, and sees hosts as /etc/hosts.
func (s *nameServer) wrapper(t *testing.T, hosts string) []string {
	t.Helper()
	return withEtc(t, map[string]string{"resolv.conf": "nameserver " + s.ip + "\n", "hosts": hosts})
}

// withEtc returns a command prefix for a program whose /etc has only the given files and the users.
func withEtc(t *testing.T, files map[string]string) []string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range []string{"passwd", "group"} {
		text, err := os.ReadFile(filepath.Join("/etc", name))
		require.NoError(t, err)
		files[name] = string(text)
	}
	files["nsswitch.conf"] = "hosts: files dns\n"
	for name, text := range files {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	return []string{"unshare", "--mount", "sh", "-c", `mount --bind "$0" /etc && exec "$@"`, dir}
}
