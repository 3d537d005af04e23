// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package replication

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRequestCompletesQuorum(t *testing.T) {
	three := []string{"leader", "a", "b"}
	for name, c := range map[string]struct {
		request readIndexRequest
		voters  []string
		want    bool
	}{
		"three voters":      {readIndexRequest{term: 7, follower: "a"}, three, true},
		"two voters":        {readIndexRequest{term: 7, follower: "a"}, three[:2], true},
		"four voters":       {readIndexRequest{term: 7, follower: "a"}, []string{"leader", "a", "b", "c"}, false},
		"non-voter":         {readIndexRequest{term: 7, follower: "c"}, three, false},
		"removed leader":    {readIndexRequest{term: 7, follower: "a"}, three[1:], false},
		"clone of a leader": {readIndexRequest{term: 7, follower: "leader"}, three, false},
		"later term":        {readIndexRequest{term: 8, follower: "a"}, three, false},
		"lost term":         {readIndexRequest{follower: "a"}, three, false},
	} {
		require.Equal(t, c.want, c.request.completesQuorum("leader", 7, c.voters), name)
	}
}

func TestDecodeReadIndexRequest(t *testing.T) {
	position := bytes.Repeat([]byte{1}, positionBytes)
	request := readIndexRequest{position: position, term: 7, follower: "a"}
	got, err := decodeReadIndexRequest(request.encode())
	require.NoError(t, err)
	require.Equal(t, request, got)
	_, err = decodeReadIndexRequest(position)
	require.ErrorContains(t, err, "expected at least")
}
