// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
)

func TestListSizes(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.Equal(t, http.MethodGet, r.Method)
		w.Header().Set("Content-Type", "application/xml")
		switch query := r.URL.Query(); {
		case query.Get("comp") == "list":
			blob := "<Blob><Name>b/%s</Name><Properties><Content-Length>%d</Content-Length></Properties></Blob>"
			fmt.Fprintf(w, "<EnumerationResults><Blobs>"+blob+blob+"</Blobs><NextMarker/></EnumerationResults>", "chunks/a b", 3, "index", 0)
		case query.Has("continuation-token"):
			fmt.Fprint(w, "<ListBucketResult><Contents><Key>eu/b/index</Key><Size>0</Size></Contents></ListBucketResult>")
		default:
			fmt.Fprint(w, "<ListBucketResult><EncodingType>url</EncodingType><IsTruncated>true</IsTruncated><NextContinuationToken>x</NextContinuationToken>"+
				"<Contents><Key>eu/b/chunks/a+b</Key><Size>3</Size></Contents></ListBucketResult>")
		}
	}))
	defer server.Close()
	filled := func(b objstore.Bucket) objstore.Bucket {
		for name, text := range map[string]string{"b/chunks/a b": "abc", "b/index": "", "bb/index": "x"} {
			require.NoError(t, b.Upload(t.Context(), name, strings.NewReader(text)))
		}
		return b
	}
	files, _ := openLogged(t, "{type: FILESYSTEM, prefix: eu, config: {directory: %q}}", t.TempDir())
	want := map[string]int64{"b/chunks/a b": 3, "b/index": 0}
	for name, b := range map[string]objstore.Bucket{
		"S3": openMockS3(t, server, ""), "S3 with version 2": openMockS3(t, server, "signature_version2: true"), "Azure": openMockAzure(t, server, ""),
		"GCS": filled(openGCS(t, newFakeGCS(), "prefix: eu")), "filesystem": filled(files),
	} {
		got, err := listSizes(t.Context(), TimeoutBucket{objstore.WrapWithMetrics(b, prometheus.NewRegistry(), "")}, "b")
		require.NoError(t, err, name)
		require.Equal(t, want, got, name)
	}
	got, err := ListSizes(t.Context(), filled(objstore.NewInMemBucket()), "b")
	require.NoError(t, err)
	require.Equal(t, want, got, "a bucket that lists no sizes")
}
