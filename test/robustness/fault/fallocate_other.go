// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package fault

import (
	"errors"
	"os"
)

func fallocate(*os.File, int64, int64) error { return errors.ErrUnsupported }
