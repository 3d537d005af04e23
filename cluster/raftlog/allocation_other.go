// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package raftlog

import (
	"errors"
	"os"
)

func inspectAllocation(*os.File) (size, allocated int64, inPlace bool) { return 0, 0, false }
func allocate(*os.File, int64, int64) error                            { return errors.ErrUnsupported }

func allocatedBytes(string) int64 { return 0 }

func deallocate(*os.File, int64, int64) error { return errors.ErrUnsupported }
