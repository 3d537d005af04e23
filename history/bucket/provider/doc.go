// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package provider supplies object storage clients that behave alike on every backend. It
// implements FILESYSTEM itself and corrects the S3, GCS and Azure clients of thanos-io/objstore.
package provider
