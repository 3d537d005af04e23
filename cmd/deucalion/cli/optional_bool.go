// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"strconv"

	"github.com/alecthomas/kingpin/v2"
)

// OptionalBool returns the value of a Boolean flag that is on by default, but not in all circumstances.
// It leaves *target nil unless the flag is given.
func OptionalBool(target **bool) kingpin.Value { return optionalBool{target} }

type optionalBool struct{ target **bool }

func (optionalBool) IsBoolFlag() bool { return true }

func (v optionalBool) Set(text string) error {
	value, err := strconv.ParseBool(text)
	*v.target = &value
	return err
}

func (v optionalBool) String() string {
	return strconv.FormatBool(*v.target == nil || **v.target)
}
