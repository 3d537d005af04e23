// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package progress_test

import (
	"bufio"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/progress"
)

// bufferingProxy passes on the head of a response at once, and the body only in full buffers.
type bufferingProxy struct {
	http.ResponseWriter
	buffer *bufio.Writer
}

func (p bufferingProxy) Write(b []byte) (int, error) {
	n, err := p.buffer.Write(b)
	p.ResponseWriter.(http.Flusher).Flush()
	return n, err
}

func TestReportsPassAProxyThatBuffers(t *testing.T) {
	for _, size := range []int{4 << 10, 64 << 10} {
		synctest.Test(t, func(t *testing.T) {
			proxy := func(w http.ResponseWriter, r *http.Request) {
				buffer := bufio.NewWriterSize(w, size)
				work(5)(bufferingProxy{w, buffer}, r)
				_ = buffer.Flush()
			}
			resp, err := progress.DoRequest(serve(t.Context(), t, proxy, nil))
			require.NoError(t, err, size)
			defer resp.Body.Close()
			requireFailure(t, resp, "received 0\n")
		})
	}
}
