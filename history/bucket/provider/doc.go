// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package provider supplies object storage clients that behave alike on every backend. It
// implements FILESYSTEM itself and corrects the S3, GCS and Azure clients of thanos-io/objstore.
//
// On GCS, http_config.idle_conn_timeout also limits the duration of each request, so a slow link
// needs a higher value or a lower chunk_size_bytes.
package provider
