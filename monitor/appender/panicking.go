// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package appender

import (
	"runtime"
)

// Panicking reports whether the calling goroutine is panicking. Prometheus commits a scrape in a
// deferred function, which also runs if a panic interrupted parsing. Appenders must discard such a
// partial scrape. The code that recovers the panic reports the failure.
func Panicking() bool {
	var pcs [64]uintptr
	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs[:])])
	for more := true; more; {
		var f runtime.Frame
		if f, more = frames.Next(); f.Function == "runtime.gopanic" {
			return true
		}
	}
	return false
}
