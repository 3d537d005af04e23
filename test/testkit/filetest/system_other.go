// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package filetest

import "errors"

// MountTmpfs fails, because it requires Linux.
func MountTmpfs(_, _ string) error { return errors.ErrUnsupported }

// Unmount fails, because it requires Linux.
func Unmount(string) error { return errors.ErrUnsupported }

func setThreadUser(int) error { return errors.ErrUnsupported }
