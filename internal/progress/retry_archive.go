// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package progress

// ArchiveReporter is the optional method of an object storage error that knows whether the object
// is in an archive tier. A retry then fails until the object has been restored.
type ArchiveReporter interface{ Archived() bool }
