// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package adminpb contains the generated messages and service of the gRPC admin API.
package adminpb

//go:generate protoc -I ../.. --go_out=../.. --go_opt=paths=source_relative --go-grpc_out=../.. --go-grpc_opt=paths=source_relative api/adminpb/admin.proto
