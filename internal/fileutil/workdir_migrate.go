// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fileutil

import "regexp"

// unlockedName matches the work directories of releases up to 0.7.0. They have no lock, so SweepWorkDirs
// goes by their age.
var unlockedName = regexp.MustCompile(`^deucalion-(backup|restore|verify|import)-\d+$`)
