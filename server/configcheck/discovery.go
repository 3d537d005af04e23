// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package configcheck

import (
	"fmt"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
)

var unknownDiscovery = regexp.MustCompile(`field (\w+_sd_configs) not found`)

// ExplainDiscovery adds a remedy to err if the configuration may use a service discovery that this
// build omits. Prometheus's parser reports that like a misspelled field.
func ExplainDiscovery(err error) error {
	if err == nil {
		return nil
	}
	field := unknownDiscovery.FindStringSubmatch(err.Error())
	if field == nil || !omitsDiscoveries() {
		return err
	}
	return fmt.Errorf(`%w; this binary was built without most service discoveries (tag remove_all_sd), so for %s, use "make server" or "make cluster ALL_SD=1", unless the name is misspelled`,
		err, field[1])
}

func omitsDiscoveries() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.ContainsFunc(info.Settings, func(s debug.BuildSetting) bool {
		return s.Key == "-tags" && slices.Contains(strings.Split(s.Value, ","), "remove_all_sd")
	})
}
