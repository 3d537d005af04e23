// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestKVWatch(t *testing.T) {
	closed := func(c <-chan struct{}) bool {
		select {
		case <-c:
			return true
		default:
			return false
		}
	}
	var table kvTable
	table.reset(nil)
	for name, change := range map[string]func(){
		"write":    func() { table.put(map[string][]byte{"a/1": {1}, "a/2": {1}}) },
		"delete":   func() { table.put(map[string][]byte{"a/1": nil}) },
		"snapshot": func() { table.reset(nil) },
	} {
		first, second := table.changed("a/"), table.changed("a/")
		table.put(map[string][]byte{"b/1": {1}})
		require.False(t, closed(first), name)
		change()
		require.True(t, closed(first) && closed(second), name)
	}
}
