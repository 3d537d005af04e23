// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package sidecarpb contains the generated messages and services of the Thanos Rules, Targets,
// Metadata and Exemplars APIs.
package sidecarpb

//go:generate protoc -I ../.. --go_out=../.. --go_opt=paths=source_relative --go-grpc_out=../.. --go-grpc_opt=paths=source_relative api/sidecarpb/sidecar.proto
