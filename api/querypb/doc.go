// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package querypb contains the generated messages and service of the Thanos Query API.
package querypb

//go:generate protoc -I ../.. --go_out=../.. --go_opt=paths=source_relative --go-grpc_out=../.. --go-grpc_opt=paths=source_relative api/querypb/query.proto
