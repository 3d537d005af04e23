// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

// The code in provider*.go supplies object storage clients that behave alike on every backend. It
// implements FILESYSTEM itself and corrects the S3, GCS and Azure clients of thanos-io/objstore.
