// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"slices"
	_ "unsafe" // for go:linkname
)

// synctest advances the clock when all goroutines are blocked, but a goroutine that waits for a
// mutex does not count as blocked, because the holder may be outside the bubble (golang/go#77687).
// Here the holder is always inside, and the scrape manager holds locks while it waits for commits.
// So init patches the runtime to treat mutex waits as idle.

//go:linkname isIdleInSynctest runtime.isIdleInSynctest
var isIdleInSynctest [44]bool

//go:linkname waitReasonStrings runtime.waitReasonStrings
var waitReasonStrings [44]string

func init() {
	for _, reason := range []string{"sync.Mutex.Lock", "sync.RWMutex.RLock", "sync.RWMutex.Lock"} {
		isIdleInSynctest[slices.Index(waitReasonStrings[:], reason)] = true
	}
}
