// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package storepb contains the generated messages and services of the Thanos Store and Info APIs.
package storepb

//go:generate protoc -I ../.. --go_out=../.. --go_opt=paths=source_relative --go-grpc_out=../.. --go-grpc_opt=paths=source_relative api/storepb/store.proto api/storepb/info.proto
