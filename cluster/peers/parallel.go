// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

// This file sends a request to several nodes at once.

import "sync"

// AskAll calls ask for all targets concurrently, and waits for all calls. The results and the errors
// are in the order of targets. A failure cancels no other call, and a result is kept even if it
// comes with an error, because each caller has its own policy for failures.
func AskAll[T, R any](targets []T, ask func(T) (R, error)) ([]R, []error) {
	results, errs := make([]R, len(targets)), make([]error, len(targets))
	var calls sync.WaitGroup
	for i := 1; i < len(targets); i++ {
		calls.Go(func() { results[i], errs[i] = ask(targets[i]) })
	}
	if len(targets) > 0 { // This goroutine would only wait.
		results[0], errs[0] = ask(targets[0])
	}
	calls.Wait()
	return results, errs
}

// AskEach is like AskAll, for calls that have a single result.
func AskEach[T, R any](targets []T, ask func(T) R) []R {
	results, _ := AskAll(targets, func(target T) (R, error) { return ask(target), nil })
	return results
}
