// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build linux

package install_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/client"
)

// writeDuring writes samples of the metric "written" through the load balancer while f runs, and
// returns their number. It does not retry, and a failed write fails the test.
func (s *site) writeDuring(t *testing.T, f func()) (count int) {
	t.Helper()
	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM([]byte(s.run(t, "cat ca.pem"))))
	c := client.New("https://" + s.balancer.Addr + ":9090")
	defer c.Close()
	c.HTTP.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: s.balancer.Name}}
	credentials := "writer:" + strings.TrimSpace(s.run(t, "cat writer.password"))
	c.Header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(credentials)))

	done := make(chan struct{})
	var writer sync.WaitGroup
	stop := sync.OnceFunc(func() { close(done); writer.Wait() })
	defer stop()
	writer.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(50 * time.Millisecond):
			}
			if !assert.NoError(t, c.Write(t.Context(), []prompb.TimeSeries{{
				Labels:  client.Labels("__name__", "written"),
				Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}},
			}})) {
				return
			}
			count++
		}
	})
	f()
	stop()
	return count
}
