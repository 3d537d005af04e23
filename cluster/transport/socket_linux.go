// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"cmp"
	"net"

	"golang.org/x/sys/unix"
)

// overdueRetries is the number of consecutive retransmission timeouts after which data is overdue.
// TCP derives those timeouts from the round-trip time, so a slow link is given longer. On a LAN,
// two take 0.8 s.
const overdueRetries = 2

// socketOf returns c as a Socket, if it is one or uses TCP.
func socketOf(c net.Conn) (Socket, bool) {
	if tcp, ok := c.(*net.TCPConn); ok {
		return tcpSocket{tcp}, true
	}
	s, ok := c.(Socket)
	return s, ok
}

type tcpSocket struct{ *net.TCPConn }

// Delivery implements Socket. TCP sends probes in place of retransmissions while the connection is
// idle, the peer's buffer is full, or there is no route. It counts only the unanswered ones.
func (s tcpSocket) Delivery() (acked uint64, overdue bool, err error) {
	raw, err := s.SyscallConn()
	if err != nil {
		return 0, false, err
	}
	var info *unix.TCPInfo
	var infoErr error
	err = raw.Control(func(fd uintptr) { info, infoErr = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) })
	if err := cmp.Or(err, infoErr); err != nil {
		return 0, false, err
	}
	// A pool keeps idle connections that the peer has closed. Its address may be gone by now.
	if info.State == unix.BPF_TCP_CLOSE_WAIT && info.Unacked == 0 && info.Notsent_bytes == 0 {
		return info.Bytes_acked, false, nil
	}
	return info.Bytes_acked, max(info.Retransmits, info.Probes) >= overdueRetries, nil
}
