// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Command now waits for a timer, and then prints the time.
package main

import "time"

func main() {
	time.Sleep(time.Second)
	print(time.Now().Format(time.RFC3339Nano))
}
