// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"io"
	"log"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
)

// keyFile writes the keys to a temporary file and returns its path.
func keyFile(t *testing.T, keys ...string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "keys")
	writeKeys(t, file, keys...)
	return file
}

func writeKeys(t *testing.T, file string, keys ...string) {
	t.Helper()
	text := "# test keys\n\n"
	for _, k := range keys {
		text += k + "\n"
	}
	require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
}

func withKeys(t *testing.T, file, id string) *Credentials {
	t.Helper()
	c, err := KeyFileCredentials(file, id)
	require.NoError(t, err)
	return c
}

// rejections records the errors of rejected connections.
type rejections struct {
	mu   sync.Mutex
	errs []error
}

func (r *rejections) record(_ net.Addr, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.errs = append(r.errs, err)
}

func (r *rejections) count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.errs)
}

func open(t *testing.T, id string, c *Credentials, n Network) (*Transport, *rejections) {
	t.Helper()
	r := &rejections{}
	d, err := Open(Config{Address: "127.0.0.1:0", ID: id, Network: n, Credentials: c, Refused: r.record})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, d.Close()) })
	return d, r
}

// echo serves protocol p by sending the protocol's name and then echoing all input.
func echo(t *testing.T, d *Transport, p Protocol) {
	ln := d.Listener(p)
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			wg.Go(func() {
				defer c.Close()
				_, _ = io.WriteString(c, string(p)+":")
				_, _ = io.Copy(c, c)
			})
		}
	})
	t.Cleanup(func() {
		_ = ln.Close()
		wg.Wait()
	})
}

// roundTrip sends text to an echo server and returns the response.
func roundTrip(t *testing.T, from *Transport, p Protocol, id, address, text string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	c, err := from.Dial(ctx, p, id, address)
	if err != nil {
		return "", err
	}
	defer c.Close()
	require.NoError(t, c.SetDeadline(time.Now().Add(10*time.Second)))
	_, err = io.WriteString(c, text)
	require.NoError(t, err)
	b := make([]byte, len(p)+1+len(text))
	_, err = io.ReadFull(c, b)
	return string(b), err
}

// tap is a Network that records all traffic on dialed connections.
type tap struct {
	TCP
	mu         sync.Mutex // Protects the buffers.
	seen, sent bytes.Buffer
}

func (n *tap) Dial(ctx context.Context, address string) (net.Conn, error) {
	c, err := n.TCP.Dial(ctx, address)
	return &tapped{c, n}, err
}

type tapped struct {
	net.Conn
	tap *tap
}

func (c *tapped) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.record(p[:n])
	return n, err
}

func (c *tapped) Write(p []byte) (int, error) {
	c.record(p)
	c.tap.mu.Lock()
	c.tap.sent.Write(p)
	c.tap.mu.Unlock()
	return c.Conn.Write(p)
}

func (c *tapped) record(p []byte) {
	c.tap.mu.Lock()
	defer c.tap.mu.Unlock()
	c.tap.seen.Write(p)
}

// Nodes with the same key can use every protocol, and the traffic is encrypted.
func TestTransport(t *testing.T) {
	keys := keyFile(t, NewKey())
	recorder := &tap{}
	a, _ := open(t, "node-a", withKeys(t, keys, "node-a"), recorder)
	b, rejected := open(t, "node-b", withKeys(t, keys, "node-b"), TCP{})
	for _, p := range protocols {
		echo(t, b, p)
		response, err := roundTrip(t, a, p, "node-b", b.Addr().String(), "a secret word")
		require.NoError(t, err)
		require.Equal(t, string(p)+":a secret word", response)
	}
	_, err := roundTrip(t, a, Raft, "", b.Addr().String(), "any node will do")
	require.NoError(t, err)
	require.Zero(t, rejected.count())
	for _, text := range []string{"secret word", "node-a", "node-b", "deucalion cluster"} {
		require.NotContains(t, recorder.seen.String(), text)
	}

	_, err = roundTrip(t, a, Raft, "node-c", b.Addr().String(), "")
	require.ErrorIs(t, err, ErrRefused)
	require.ErrorContains(t, err, "this is node node-b, not node-c")
}

// expired returns credentials whose certificate expired yesterday.
func expired(t *testing.T, key []byte) *Credentials {
	t.Helper()
	ca, private, err := deriveCA(key)
	require.NoError(t, err)
	own, err := issueCertificate(ca, private, "late")
	require.NoError(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: "late"},
		NotBefore: time.Now().Add(-48 * time.Hour), NotAfter: time.Now().Add(-24 * time.Hour),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
	}
	leaf, err := x509.ParseCertificate(own.Certificate[0])
	require.NoError(t, err)
	der, err := x509.CreateCertificate(rand.Reader, template, ca, leaf.PublicKey, private)
	require.NoError(t, err)
	own.Certificate[0] = der
	id, err := configsFromKeys([][]byte{key}, "late")
	require.NoError(t, err)
	client := id.client
	id.client = func(host string) *tls.Config {
		c := client(host)
		c.Certificates = []tls.Certificate{own}
		return c
	}
	c, err := newCredentials(func() ([]byte, error) { return nil, nil }, func([]byte) (tlsConfigs, error) { return id, nil })
	require.NoError(t, err)
	return c
}

func TestUnauthenticatedPeersAreRejected(t *testing.T) {
	key := NewKey()
	d, rejected := open(t, "n1", withKeys(t, keyFile(t, key), "n1"), TCP{})
	echo(t, d, Raft)
	address := d.Addr().String()
	raw, err := parseKeys([]byte(key))
	require.NoError(t, err)
	public, err := InsecureCredentials("stranger")
	require.NoError(t, err)
	for name, c := range map[string]*Credentials{
		"another key":            withKeys(t, keyFile(t, NewKey()), "n2"),
		"no key":                 public,
		"an expired certificate": expired(t, raw[0]),
	} {
		t.Run(name, func(t *testing.T) {
			before := rejected.count()
			outsider, _ := open(t, "n2", c, TCP{})
			_, err := roundTrip(t, outsider, Raft, "n1", address, "hello")
			if name == "an expired certificate" {
				require.ErrorContains(t, err, "the certificate of this node or of its CA has expired")
			} else {
				require.ErrorContains(t, err, "another key or certificate authority")
			}
			require.Eventually(t, func() bool { return rejected.count() > before }, 10*time.Second, time.Millisecond)
		})
	}

	plain := func(t *testing.T, c net.Conn, text string) {
		t.Helper()
		defer c.Close()
		require.NoError(t, c.SetDeadline(time.Now().Add(10*time.Second)))
		_, _ = io.WriteString(c, text)
		response, _ := io.ReadAll(c)
		require.NotContains(t, string(response), "deucalion-raft")
	}
	t.Run("replayed traffic", func(t *testing.T) {
		recorder := &tap{}
		member, _ := open(t, "n2", withKeys(t, keyFile(t, key), "n2"), recorder)
		_, err := roundTrip(t, member, Raft, "n1", address, "hello")
		require.NoError(t, err)
		before := rejected.count()
		c, err := net.Dial("tcp", address)
		require.NoError(t, err)
		plain(t, c, recorder.sent.String())
		require.Eventually(t, func() bool { return rejected.count() > before }, 10*time.Second, time.Millisecond)
	})
	t.Run("no certificate", func(t *testing.T) {
		c, err := tls.Dial("tcp", address, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{string(Raft)}})
		require.NoError(t, err) // TLS 1.3 rejects a client only after its handshake returns.
		plain(t, c, "\x00")
	})
	t.Run("no TLS", func(t *testing.T) {
		c, err := net.Dial("tcp", address)
		require.NoError(t, err)
		plain(t, c, "R\x02n1\x00 and more")
	})
}

// Idle connections time out and do not lock out real peers.
func TestIdleConnections(t *testing.T) {
	t.Parallel()
	keys := keyFile(t, NewKey())
	d, rejected := open(t, "n1", withKeys(t, keys, "n1"), TCP{})
	echo(t, d, HTTP)
	for range maxHandshakes + 50 {
		c, err := net.Dial("tcp", d.Addr().String())
		require.NoError(t, err)
		defer c.Close()
	}
	member, _ := open(t, "n2", withKeys(t, keys, "n2"), TCP{})
	_, err := roundTrip(t, member, HTTP, "n1", d.Addr().String(), "hello")
	require.NoError(t, err)
	require.Eventually(t, func() bool { return rejected.count() == maxHandshakes+50 }, d.timeouts.handshake+10*time.Second,
		10*time.Millisecond)
}

// Keys can be rotated at run time without rejecting any node.
func TestKeysRotate(t *testing.T) {
	first, second := NewKey(), NewKey()
	files := []string{keyFile(t, first), keyFile(t, first)}
	a, _ := open(t, "a", withKeys(t, files[0], "a"), TCP{})
	b, _ := open(t, "b", withKeys(t, files[1], "b"), TCP{})
	echo(t, a, Raft)
	echo(t, b, Raft)
	both := func() error {
		_, err := roundTrip(t, a, Raft, "b", b.Addr().String(), "")
		if err == nil {
			_, err = roundTrip(t, b, Raft, "a", a.Addr().String(), "")
		}
		return err
	}
	for _, keys := range [][]string{{first, second}, {second, first}, {second}} {
		for _, f := range files {
			writeKeys(t, f, keys...)
			require.NoError(t, both())
		}
	}
	writeKeys(t, files[0], "nonsense")
	require.NoError(t, both(), "the last valid key must stay in use")
	require.ErrorContains(t, a.config.Credentials.Check(), "line 3 is not a key")
	writeKeys(t, files[0], first)
	require.Error(t, both())
}

func TestKeyFiles(t *testing.T) {
	for text, want := range map[string]string{
		"":             "file contains no key",
		"# nothing\n":  "file contains no key",
		"password":     "line 1 is not a key; generate one with: deucalion keygen",
		"AAAA":         "line 1 is not a key",
		NewKey() + "=": "line 1 is not a key",
		"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=": "an all-zero key",
	} {
		_, err := parseKeys([]byte(text))
		require.ErrorContains(t, err, want, "%q", text)
	}
	text := "\n  " + NewKey() + "\r\n#x\n" + NewKey()
	want, err := parseKeys([]byte(text))
	require.NoError(t, err)
	require.Len(t, want, 2)
	withCR, err := parseKeys([]byte("# comment\r" + strings.ReplaceAll(text, "\n", "\r")))
	require.NoError(t, err)
	require.Equal(t, want, withCR)
	for _, e := range []encoding.Encoding{unicode.UTF8BOM, unicode.UTF16(unicode.LittleEndian, unicode.UseBOM), unicode.UTF16(unicode.BigEndian, unicode.UseBOM)} {
		saved, err := e.NewEncoder().String(text)
		require.NoError(t, err)
		keys, err := parseKeys([]byte(saved))
		require.NoError(t, err, e)
		require.Equal(t, want, keys)
	}
}

// memberlist trusts the lengths in a message, so only a peer with the key may reach it.
func TestGossipOfStrangersIsNotDelivered(t *testing.T) {
	keys := keyFile(t, NewKey())
	d, rejected := open(t, "n1", withKeys(t, keys, "n1"), TCP{})
	m := NewMemberlistTransport(d)
	defer m.Shutdown()
	address := memberlist.Address{Name: "n1", Addr: d.Addr().String()}
	peer := func(keys string) *MemberlistTransport {
		other, _ := open(t, "n2", withKeys(t, keys, "n2"), TCP{})
		p := NewMemberlistTransport(other)
		t.Cleanup(func() { require.NoError(t, p.Shutdown()) })
		return p
	}

	stranger := peer(keyFile(t, NewKey()))
	_, err := stranger.DialAddressTimeout(address, 10*time.Second)
	require.ErrorContains(t, err, "another key")
	_, err = stranger.WriteToAddress([]byte("stranger"), address)
	require.NoError(t, err)
	require.Eventually(t, func() bool { return rejected.count() == 2 }, 10*time.Second, time.Millisecond)

	member, largest := peer(keys), bytes.Repeat([]byte{1}, 1<<16-1)
	_, err = member.WriteToAddress(append(largest, 1), address)
	require.ErrorContains(t, err, "too long")
	_, err = member.WriteToAddress(largest, address)
	require.NoError(t, err)
	select {
	case p := <-m.PacketCh():
		require.Equal(t, largest, p.Buf)
	case <-m.StreamCh():
		t.Fatal("the stranger's connection was delivered")
	case <-time.After(10 * time.Second):
		t.Fatal("the member's packet was not delivered")
	}
}

// Three memberlist nodes discover each other over the transport and detect a failed node.
func TestMembers(t *testing.T) {
	keys := keyFile(t, NewKey())
	var lists []*memberlist.Memberlist
	for i := range 3 {
		id := fmt.Sprint("n", i)
		d, _ := open(t, id, withKeys(t, keys, id), TCP{})
		c := memberlist.DefaultLocalConfig()
		c.Name, c.Transport, c.Logger = id, NewMemberlistTransport(d), log.New(io.Discard, "", 0)
		c.AdvertiseAddr, c.AdvertisePort = "127.0.0.1", d.Addr().(*net.TCPAddr).Port
		l, err := memberlist.Create(c)
		require.NoError(t, err)
		t.Cleanup(func() { _ = l.Shutdown() })
		lists = append(lists, l)
	}
	for _, l := range lists[1:] {
		_, err := l.Join([]string{lists[0].LocalNode().Address()})
		require.NoError(t, err)
	}
	all := func(want int, of ...*memberlist.Memberlist) {
		t.Helper()
		for _, l := range of {
			require.Eventually(t, func() bool { return l.NumMembers() == want }, 30*time.Second, 10*time.Millisecond)
		}
	}
	all(3, lists...)
	require.NoError(t, lists[2].Shutdown())
	all(2, lists[:2]...)
}
