// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package web

import "net"

func listenConfig() *net.ListenConfig { return &net.ListenConfig{} }
