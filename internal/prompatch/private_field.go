// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"fmt"
	"reflect"
)

// privateField returns a pointer to the unexported field of *s with the given name. It returns an
// error unless the field exists and has type F, so a change in Prometheus cannot corrupt memory.
func privateField[F, S any](s *S, name string) (*F, error) {
	field := reflect.ValueOf(s).Elem().FieldByName(name)
	if !field.IsValid() || field.Type() != reflect.TypeFor[F]() {
		return nil, fmt.Errorf("unsupported version of the Prometheus library: %v has no field %q of type %v",
			reflect.TypeFor[S](), name, reflect.TypeFor[F]())
	}
	return (*F)(field.Addr().UnsafePointer()), nil
}
