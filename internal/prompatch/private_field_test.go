// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPrivateField(t *testing.T) {
	s := &struct{ count int }{}
	count, err := privateField[int](s, "count")
	require.NoError(t, err)
	*count = 3
	require.Equal(t, 3, s.count)

	_, err = privateField[int](s, "renamed")
	require.ErrorContains(t, err, `no field "renamed" of type int`)
	_, err = privateField[string](s, "count")
	require.ErrorContains(t, err, `no field "count" of type string`)
}
