// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package licenses

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const mplStatement = `The following components are covered, in whole or in part, by the Mozilla Public
License, Version 2.0, whose text is in THIRD_PARTY_LICENSES. Their source code
is available under that license at these locations:`

// Documents returns the files LICENSE, NOTICE and THIRD_PARTY_LICENSES of an artifact. The first
// two start from the files in root.
func (inventory Inventory) Documents(root string) ([]File, error) {
	license, err := os.ReadFile(filepath.Join(root, "LICENSE"))
	if err != nil {
		return nil, err
	}
	notice, err := os.ReadFile(filepath.Join(root, "NOTICE"))
	if err != nil {
		return nil, err
	}
	components := slices.Concat(inventory.Modules, inventory.Libraries, inventory.Data)
	return []File{
		{Name: "LICENSE", Text: string(license)},
		{Name: "NOTICE", Text: string(notice) + mplSources(components) + texts(components, isNotice)},
		{Name: "THIRD_PARTY_LICENSES", Text: index(components) + texts(components, func(name string) bool { return !isNotice(name) })},
	}, nil
}

// mplSources states where recipients get the source code, as section 3.2 of the MPL requires.
func mplSources(components []Component) string {
	var list strings.Builder
	for _, c := range components {
		if strings.Contains(strings.Join(c.Licenses, " "), "MPL-") {
			fmt.Fprintf(&list, "\n%s\n  %s\n", c, c.Source)
		}
	}
	if list.Len() == 0 {
		return ""
	}
	return heading("Source code under the Mozilla Public License") + mplStatement + "\n" + list.String()
}

func index(components []Component) string {
	var b strings.Builder
	b.WriteString("Deucalion includes the following components. Their license texts follow this list.\n")
	fmt.Fprintf(&b, "The component %q is the runtime and standard library of Go.\n", StandardLibrary)
	for _, c := range components {
		fmt.Fprintf(&b, "\n%s (%s)\n  %s\n", c, strings.Join(c.Licenses, ", "), c.Source)
	}
	return b.String()
}

// texts concatenates the selected files of components. Identical texts appear once, below the names
// of all their files.
func texts(components []Component, selected func(name string) bool) string {
	var order []string
	origins := map[string][]string{}
	for _, c := range components {
		for _, f := range c.Files {
			if !selected(f.Name) {
				continue
			}
			text := strings.Trim(strings.ReplaceAll(f.Text, "\r\n", "\n"), "\n")
			if origins[text] == nil {
				order = append(order, text)
			}
			origins[text] = append(origins[text], c.String()+": "+f.Name)
		}
	}
	var b strings.Builder
	for _, text := range order {
		b.WriteString(heading(origins[text]...) + text + "\n")
	}
	return b.String()
}

func heading(lines ...string) string {
	rule := strings.Repeat("=", 80)
	return "\n" + rule + "\n" + strings.Join(lines, "\n") + "\n" + rule + "\n\n"
}
