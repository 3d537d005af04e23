// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Command oldclient calls the gRPC admin API with the stubs that were released with Prometheus 2.5.
// It is a separate module because those stubs cannot be linked with a current Prometheus. It prints
// one line per call, with the snapshot name or the gRPC status code.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

// main expects three arguments: the address, the metric to delete and a regular expression for its
// label i.
func main() {
	conn, err := grpc.NewClient(os.Args[1], grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	admin := prompb.NewAdminClient(conn)

	snapshot, err := admin.TSDBSnapshot(ctx, &prompb.TSDBSnapshotRequest{})
	if err != nil {
		fmt.Println("snapshot", status.Code(err))
	} else {
		fmt.Println("snapshot", snapshot.Name)
	}
	from, to := time.Unix(0, 0), time.Now().Add(time.Hour)
	_, err = admin.DeleteSeries(ctx, &prompb.SeriesDeleteRequest{MinTime: &from, MaxTime: &to, Matchers: []prompb.LabelMatcher{
		{Type: prompb.LabelMatcher_EQ, Name: "__name__", Value: os.Args[2]},
		{Type: prompb.LabelMatcher_RE, Name: "i", Value: os.Args[3]},
	}})
	fmt.Println("delete", status.Code(err))
	_, err = admin.DeleteSeries(ctx, &prompb.SeriesDeleteRequest{MinTime: &to, MaxTime: &from, Matchers: []prompb.LabelMatcher{{Name: "a"}}})
	fmt.Println("delete", status.Code(err))
	_, err = admin.TSDBCleanTombstones(ctx, &prompb.TSDBCleanTombstonesRequest{})
	fmt.Println("clean", status.Code(err))
}
