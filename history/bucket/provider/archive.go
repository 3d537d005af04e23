// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provider

import (
	"errors"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/internal/progress"
)

// archivedTexts occur in the errors for an object in an archive tier: Azure's error codes, and the
// messages of S3's InvalidObjectState. GCS serves objects of every storage class.
var archivedTexts = []string{
	"BlobArchived", "BlobBeingRehydrated",
	"not valid for the object's storage class", "not valid for the object's access tier",
}

var _ progress.ArchiveReporter = (*opError)(nil)

// Archived reports whether the object must be restored from an archive tier before it can be read.
// Packages that cannot import this one test for the method, as for Timeout of a net.Error.
func (e *opError) Archived() bool {
	text := e.err.Error()
	return slices.ContainsFunc(archivedTexts, func(s string) bool { return strings.Contains(text, s) })
}

// IsArchived reports whether a request to a Uniform bucket failed because the object is archived.
func IsArchived(err error) bool {
	e, ok := errors.AsType[*opError](err)
	return ok && e.Archived()
}
