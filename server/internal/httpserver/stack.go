// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package httpserver

import "net/http"

// withGrownStack grows the goroutine's stack in one step, while it has few frames to adjust.
// Otherwise the runtime doubles it three times deep inside a query, which takes a tenth of the CPU
// time of a small one. The garbage collector shrinks the stacks of idle connections again.
func withGrownStack(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		growStack(0)
		next.ServeHTTP(w, r)
	})
}

// growStack has a frame that needs a stack of 32 KiB. The index keeps the compiler from removing
// the frame, and 0 avoids clearing it.
//
//go:noinline
func growStack(index int) byte {
	if index == 0 {
		return 0
	}
	var frame [20 << 10]byte
	frame[index] = 1
	return frame[index/2]
}
