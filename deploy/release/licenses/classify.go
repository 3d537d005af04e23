// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package licenses

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/google/licensecheck"
)

// unknown stands for a license that is missing or was not recognized.
const unknown = "unknown"

// minCoverage is the percentage of a license file that must match known licenses. The rest is
// usually a copyright line or an introduction, but a longer rest may hold additional terms.
const minCoverage = 75

var (
	licenseName = regexp.MustCompile(`(?i)^((un|mit-)?licen[cs]e|copying)([._-].*)?$`)
	noticeName  = regexp.MustCompile(`(?i)^notices?(\.txt|\.md)?$`)
	// These files are passed on with the licenses, but do not state the license of the component.
	supplementName = regexp.MustCompile(`(?i)^(copyright|patents|third.party.(licenses|notices))(\.txt|\.md)?$`)
	// These files have similar names, but are source code or apply only to documentation.
	unrelatedName = regexp.MustCompile(`(?i)\.(go|sh|py|js|json|proto|ya?ml|tmpl|tpl|docs)$`)
)

// restrictive maps phrases to the source-available licenses that they identify. These often name or
// quote an open source license, which licensecheck would report instead.
var restrictive = map[string]string{
	"business source license":    "BUSL-1.1",
	"commons clause":             "CommonsClause",
	"elastic license":            "Elastic-2.0",
	"functional source license":  "FSL-1.1",
	"server side public license": "SSPL-1.0",
}

func isLegalFile(name string) bool {
	return isLicense(name) || isNotice(name) || supplementName.MatchString(name)
}

func isLicense(name string) bool {
	return licenseName.MatchString(path.Base(name)) && !unrelatedName.MatchString(name)
}

func isNotice(name string) bool { return noticeName.MatchString(path.Base(name)) }

// classify returns the licenses in files. A component needs a license in its root directory,
// because one in a subdirectory covers only that directory.
func classify(files []File) []string {
	var ids []string
	hasRootLicense := false
	for _, f := range files {
		if isLicense(f.Name) {
			ids = append(ids, identify(f.Text)...)
			hasRootLicense = hasRootLicense || path.Dir(f.Name) == "."
		}
	}
	if !hasRootLicense {
		ids = append(ids, unknown)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// identified caches the results of identify, because most components share a few texts.
var identified sync.Map

// identify returns the licenses in the text of one license file.
func identify(text string) []string {
	cached, ok := identified.Load(text)
	if ok {
		return cached.([]string)
	}
	var ids []string
	words := strings.ToLower(strings.Join(strings.Fields(text), " "))
	for phrase, id := range restrictive {
		if strings.Contains(words, phrase) {
			ids = append(ids, id)
		}
	}
	coverage := licensecheck.Scan([]byte(text))
	for _, match := range coverage.Match {
		ids = append(ids, match.ID)
	}
	if coverage.Percent < minCoverage {
		ids = append(ids, unknown)
	}
	identified.Store(text, ids)
	return ids
}
