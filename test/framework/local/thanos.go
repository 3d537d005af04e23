// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package local

// ThanosQueryArgs returns the arguments of a Thanos Query that serves HTTP on addr, and fails
// queries while an endpoint is down. The mode is "local" or "distributed".
func ThanosQueryArgs(addr, mode string, endpoints []string) []string {
	args := []string{"query", "--query.mode=" + mode, "--no-query.partial-response", "--http-address=" + addr, "--grpc-address=127.0.0.1:0"}
	for _, e := range endpoints {
		args = append(args, "--endpoint-strict="+e)
	}
	return args
}
