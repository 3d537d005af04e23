// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	"strings"

	jsoniter "github.com/json-iterator/go"
	"github.com/prometheus/prometheus/model/labels"
	v1 "github.com/prometheus/prometheus/web/api/v1"
)

// Once a label or series call is answered from the index, most of its time goes into the response.

// plainEnvelope is the encoding of a response that has only an empty list.
var plainEnvelope = []byte(`{"status":"success","data":[]}`)

// encodeList encodes resp with a list as its data. size estimates the encoding of the list, and
// write writes its elements, each followed by a comma.
func encodeList(resp v1.Response, size int, write func(*jsoniter.Stream)) ([]byte, error) {
	envelope := plainEnvelope
	if resp.Status != "success" || len(resp.Warnings)+len(resp.Infos) > 0 {
		resp.Data = []string{}
		var err error
		if envelope, err = (v1.JSONCodec{}).Encode(&resp); err != nil {
			return nil, err
		}
	}
	const marker = `"data":[` // No text of the user precedes it.
	at := bytes.Index(envelope, []byte(marker)) + len(marker)
	s := jsoniter.NewStream(jsoniter.ConfigCompatibleWithStandardLibrary, nil, len(envelope)+size)
	s.SetBuffer(append(s.Buffer(), envelope[:at]...))
	write(s)
	return append(bytes.TrimSuffix(s.Buffer(), []byte(",")), envelope[at:]...), s.Error
}

func encodeStrings(resp v1.Response, all []string) ([]byte, error) {
	size := 0
	for _, text := range all {
		size += len(text) + len(`"",`)
	}
	return encodeList(resp, size, func(s *jsoniter.Stream) {
		b := s.Buffer()
		for _, text := range all {
			b = append(appendString(b, text, s, (*jsoniter.Stream).WriteStringWithHTMLEscaped), ',')
		}
		s.SetBuffer(b)
	})
}

func encodeLabelSets(resp v1.Response, all []labels.Labels) ([]byte, error) {
	// Counting labels means decoding them, and neighbors tend to have the same number.
	const countInterval = 16
	size, numLabels := 0, 0
	for i, ls := range all {
		if i%countInterval == 0 {
			numLabels = ls.Len()
		}
		size += int(ls.ByteSize()) + numLabels*len(`"":"",`) + len("{},")
	}
	return encodeList(resp, size, func(s *jsoniter.Stream) {
		b := s.Buffer()
		for _, ls := range all {
			b = append(appendLabels(b, ls, s), ',')
		}
		s.SetBuffer(b)
	})
}

// appendLabels appends ls as a JSON object. It may replace the buffer of s.
func appendLabels(b []byte, ls labels.Labels, s *jsoniter.Stream) []byte {
	b = append(b, '{')
	ls.Range(func(l labels.Label) {
		b = append(appendString(b, l.Name, s, (*jsoniter.Stream).WriteString), ':')
		b = append(appendString(b, l.Value, s, (*jsoniter.Stream).WriteString), ',')
	})
	return append(bytes.TrimSuffix(b, []byte(",")), '}')
}

// isPlainJSON holds the bytes that are never escaped.
var isPlainJSON = func() (plain [256]bool) {
	for c := ' '; c <= '~'; c++ {
		plain[c] = !strings.ContainsRune(`"\<>&`, c)
	}
	return plain
}()

// appendString appends text as a JSON string. It calls escape only if necessary, because that
// copies byte by byte.
func appendString(b []byte, text string, s *jsoniter.Stream, escape func(*jsoniter.Stream, string)) []byte {
	for i := range len(text) {
		if !isPlainJSON[text[i]] {
			s.SetBuffer(b)
			escape(s, text)
			return s.Buffer()
		}
	}
	return append(append(append(b, '"'), text...), '"')
}
