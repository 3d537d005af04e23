// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package appender

import (
	"runtime"
	"slices"
)

// Panicking reports whether the calling goroutine is panicking. Prometheus commits a scrape in a
// deferred function, which also runs if a panic interrupted parsing. Appenders must discard such a
// partial scrape. The code that recovers the panic reports the failure.
func Panicking() bool {
	var pcs [32]uintptr
	return slices.Contains(pcs[:runtime.Callers(2, pcs[:])], panicPC)
}

// panicPC is the place from which a panic calls the deferred functions. Resolving the names of all
// callers instead would cost a tenth of a small scrape.
var panicPC = func() (pc uintptr) {
	defer func() {
		var caller [1]uintptr
		runtime.Callers(2, caller[:])
		pc, _ = caller[0], recover()
	}()
	panic("locating the runtime's call of deferred functions")
}()
