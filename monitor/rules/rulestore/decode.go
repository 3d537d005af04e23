// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rulestore

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
)

// This file decodes JSON from clients one group at a time. Decoding a whole request at once could
// take a hundred times its size in memory before any limit is checked.

// DecodeChange decodes the JSON of a Change. The caller must validate the groups.
func DecodeChange(r io.Reader) (c Change, err error) {
	var lists struct{ Set, Delete json.RawMessage }
	if err := decodeStrictly(r, &lists); err != nil {
		return c, err
	}
	if c.Set, err = decodeList(MaxGroups, lists.Set, checkDecoded); err != nil {
		return c, err
	}
	// Concurrent changes can store more than MaxGroups, but a sync must be able to delete them all.
	c.Delete, err = decodeList(4*MaxGroups, lists.Delete, func(ID) error { return nil })
	return c, err
}

// checkDecoded rejects the groups that take much more memory than their JSON.
func checkDecoded(g Group) error {
	if i := slices.IndexFunc(g.Rules, func(r Rule) bool { return r.Expr == "" }); i >= 0 {
		return fmt.Errorf("rule %d of group %.100q has no expr", i+1, g.Name)
	}
	return nil
}

func decodeList[T any](limit int, text []byte, check func(T) error) (list []T, _ error) {
	d := json.NewDecoder(bytes.NewReader(text))
	switch first, _ := d.Token(); first { // The syntax has been checked.
	case nil:
		return nil, nil
	case json.Delim('['):
	default:
		return nil, errors.New("set and delete must be arrays")
	}
	for d.More() {
		var raw json.RawMessage
		var item T
		if err := d.Decode(&raw); err != nil {
			return nil, err
		}
		if len(list) == limit {
			return nil, fmt.Errorf("the request has more than %d groups", limit)
		}
		if len(raw) > MaxGroupBytes {
			return nil, fmt.Errorf("group %d has %d bytes, and the limit is %d", len(list)+1, len(raw), MaxGroupBytes)
		}
		if err := decodeStrictly(bytes.NewReader(raw), &item); err != nil {
			return nil, fmt.Errorf("group %d: %w", len(list)+1, err)
		}
		if err := check(item); err != nil {
			return nil, err
		}
		list = append(list, item)
	}
	return list, nil
}

func decodeStrictly(r io.Reader, to any) error {
	d := json.NewDecoder(r)
	d.DisallowUnknownFields()
	if err := d.Decode(to); err != nil {
		return err
	}
	if d.More() {
		return errors.New("unexpected text after the JSON value")
	}
	return nil
}
