// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"time"

	"github.com/deucaliondb/deucalion/server"
	"github.com/deucaliondb/deucalion/test/testkit/freeport"
)

// This program runs a single node with the defaults of the command, and sends it a query.
func Example() {
	dir, err := os.MkdirTemp("", "deucalion")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	address, release := freeAddress()
	defer release()

	cfg := server.DefaultConfig()
	cfg.DataDir, cfg.Logger = dir, slog.New(slog.DiscardHandler)
	// The default ports, 9090 and 9190, may be in use.
	cfg.Web.ListenAddresses = []string{address}
	cfg.Cluster.Node.ListenAddress = "127.0.0.1:0"
	srv, err := server.New(cfg)
	if err != nil {
		panic(err)
	}
	if err := srv.Start(); err != nil {
		panic(err)
	}

	// Start returns before the node has become the leader.
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for ctx.Err() == nil {
		if _, err := get(ctx, "http://"+address+"/-/ready"); err == nil {
			break
		}
		time.Sleep(20 * time.Millisecond)
	}
	answer, err := get(ctx, "http://"+address+"/api/v1/query?query=absent(up)&time=0")
	if err := errors.Join(err, srv.Stop()); err != nil {
		panic(err)
	}
	fmt.Println(answer)
	// Output: {"status":"success","data":{"resultType":"vector","result":[{"metric":{},"value":[0,"1"]}]}}
}

// get returns the body of a successful response.
func get(ctx context.Context, url string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s", resp.Status, body)
	}
	return string(body), err
}

// freeAddress reserves a loopback address that no other test uses.
func freeAddress() (address string, release func()) {
	var ports freeport.Ports
	port, err := ports.Take()
	if err != nil {
		panic(err)
	}
	return fmt.Sprint("127.0.0.1:", port), ports.Release
}
