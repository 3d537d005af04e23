// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package failpoint

import (
	"sync/atomic"
)

// OnRead, if set, is called for each read of a block's data. It may sleep to simulate a slow disk.
// Only the simulation sets it. A build tag would make that compile most packages a second time.
var OnRead atomic.Pointer[func(path string, bytes int)]

// Read reports a read of the file or block at path to OnRead.
func Read(path string, bytes int) {
	hook := OnRead.Load()
	if hook != nil && bytes > 0 {
		(*hook)(path, bytes)
	}
}
