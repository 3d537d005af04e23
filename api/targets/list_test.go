// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package targets

import (
	"bufio"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func responseWith(targets int) []byte {
	list := make([]string, targets)
	discovered := strings.Repeat(`"__meta_kubernetes_pod_label":"value",`, 20)
	for i := range list {
		list[i] = fmt.Sprintf(`{"discoveredLabels":{%s"a":"\"}\\"},"scrapePool":"p","scrapeUrl":"http://%d"}`, discovered, i)
	}
	return []byte(`{"status":"success","data":{"activeTargets":[` + strings.Join(list, ",") + `],"droppedTargetCounts":null}}`)
}

func TestTruncatedResponse(t *testing.T) {
	response := responseWith(2)
	for size := range len(response) + 1 {
		_, err := newTargetList("n", targetFilter{}).Add(response[:size])
		require.Equal(t, size < len(response), err != nil, "%d bytes: %v", size, err)
	}
}

func BenchmarkMergeTargets(b *testing.B) {
	response := responseWith(3000)
	b.SetBytes(int64(len(response)))
	for b.Loop() {
		node := newTargetList("n", targetFilter{})
		_, err := node.Add(response)
		require.NoError(b, err)
		mergeTargets([]*targetList{node}, nil).WriteJSON(bufio.NewWriter(io.Discard))
	}
}
