// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package kv

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"strconv"
)

// Codec converts between values of type T and their stored form.
type Codec[T any] struct {
	// Encode returns the stored form of a value. A nil result deletes the key.
	Encode func(T) ([]byte, error)
	// Decode parses a stored value. It must not modify its argument.
	Decode func([]byte) (T, error)
}

// Marker is the value of a key whose only meaning is that it exists.
type Marker struct{}

var (
	// ownerEncoded passes bytes through unchanged, for formats that the key's owner implements.
	ownerEncoded = Codec[[]byte]{
		Encode: func(b []byte) ([]byte, error) { return b, nil },
		Decode: func(b []byte) ([]byte, error) { return b, nil },
	}

	// decimal stores an integer as text.
	decimal = Codec[int64]{
		Encode: func(n int64) ([]byte, error) { return strconv.AppendInt(nil, n, 10), nil },
		Decode: func(b []byte) (int64, error) { return strconv.ParseInt(string(b), 10, 64) },
	}

	// uvarint stores an integer as an unsigned varint.
	uvarint = Codec[uint64]{
		Encode: func(n uint64) ([]byte, error) { return binary.AppendUvarint(nil, n), nil },
		Decode: func(b []byte) (uint64, error) {
			n, size := binary.Uvarint(b)
			if size <= 0 {
				return 0, errors.New("invalid varint")
			}
			return n, nil
		},
	}

	// marker stores a single byte, which readers ignore.
	marker = Codec[Marker]{
		Encode: func(Marker) ([]byte, error) { return []byte{1}, nil },
		Decode: func([]byte) (Marker, error) { return Marker{}, nil },
	}
)

func jsonCodec[T any]() Codec[T] {
	return Codec[T]{
		Encode: func(v T) ([]byte, error) { return json.Marshal(v) },
		Decode: func(b []byte) (v T, err error) {
			err = json.Unmarshal(b, &v)
			return v, err
		},
	}
}

// JSONKey is a registered key that holds JSON. Its owner supplies the Go type with BindJSON.
type JSONKey struct{ name string }

// JSONMap is a registered prefix whose keys hold JSON. Its owner supplies the Go type with
// BindJSONMap.
type JSONMap struct{ prefix string }

func newJSONKey(name string) JSONKey { return JSONKey{register(name, false)} }

func newJSONMap(prefix string) JSONMap { return JSONMap{register(prefix, true)} }

// BindJSON returns a handle that stores a T in k.
func BindJSON[T any](k JSONKey) Key[T] { return Key[T]{mustBeRegistered(k.name), jsonCodec[T]()} }

// BindJSONMap returns a handle that stores values of type T in m.
func BindJSONMap[T any](m JSONMap) Map[T] {
	return Map[T]{mustBeRegistered(m.prefix), jsonCodec[T]()}
}

// Bind returns a handle that stores a T in k, a key whose format is implemented by its owner.
func Bind[T any](k Key[[]byte], codec Codec[T]) Key[T] { return Key[T]{k.Name(), codec} }

// BindMap returns a handle that stores values of type T in m, a map whose format is implemented by
// its owner.
func BindMap[T any](m Map[[]byte], codec Codec[T]) Map[T] { return Map[T]{m.Prefix(), codec} }
