// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package encoding

import (
	"encoding/binary"
	"math"
	"math/bits"
	"strconv"
)

// Formatting values is the largest cost of a cached graph. This file produces the same text as
// strconv, but faster, because values of ordinary magnitude need only exact integer arithmetic.

// appendTimestamp appends a time in milliseconds as seconds, as Prometheus's API formats it.
func appendTimestamp(b []byte, t int64) []byte {
	millis := uint64(t)
	if t < 0 {
		b = append(b, '-')
		millis = -millis
	}
	b = AppendWhole(b, millis/1000)
	fraction := millis % 1000
	if fraction == 0 {
		return b
	}
	return append(b, '.', '0'+byte(fraction/100), '0'+byte(fraction/10%10), '0'+byte(fraction%10))
}

func appendQuotedValue(b []byte, f float64) []byte {
	return append(AppendValue(append(b, '"'), f), '"')
}

// AppendValue appends a sample value as Prometheus's API formats it, without the quotes.
func AppendValue(b []byte, f float64) []byte {
	abs := math.Abs(f)
	switch {
	case abs != 0 && abs < 1e-6, abs >= 1e21:
		return strconv.AppendFloat(b, f, 'e', -1, 64)
	case abs >= 1e15, math.IsNaN(f):
		return strconv.AppendFloat(b, f, 'f', -1, 64)
	case math.Signbit(f):
		b = append(b, '-')
	}
	whole := int64(abs)
	b = AppendWhole(b, uint64(whole))
	if float64(whole) == abs {
		return b
	}
	n, places := shortestDecimal(abs)
	var text [24]byte
	binary.LittleEndian.PutUint64(text[0:], n/1e16<<56|zeroDigits)
	binary.LittleEndian.PutUint64(text[8:], eightDigits(n/1e8%1e8)|zeroDigits)
	binary.LittleEndian.PutUint64(text[16:], eightDigits(n%1e8)|zeroDigits)
	point, end := len(text)-places-1, len(text)
	for text[end-1] == '0' {
		end--
	}
	text[point] = '.'
	return append(b, text[point:end]...)
}

// AppendWhole appends n in decimal.
func AppendWhole(b []byte, n uint64) []byte {
	if n < 10 {
		return append(b, '0'+byte(n))
	}
	if n >= 1e8 {
		return binary.LittleEndian.AppendUint64(AppendWhole(b, n/1e8), eightDigits(n%1e8)|zeroDigits)
	}
	digits := eightDigits(n)
	leadingZeros := bits.TrailingZeros64(digits) / 8
	b = binary.LittleEndian.AppendUint64(b, digits>>(8*leadingZeros)|zeroDigits)
	return b[:len(b)-leadingZeros]
}

// zeroDigits is "00000000".
const zeroDigits = 0x3030303030303030

// eightDigits returns the decimal digits of n < 1e8, one per byte, with the first in the lowest
// byte. Each step splits all groups of digits at once, and divides by multiplying and shifting.
func eightDigits(n uint64) uint64 {
	fours := n/1e4 | n%1e4<<32
	hundreds := (fours * 10486 >> 20) & 0x0000007f_0000007f
	twos := hundreds | (fours-100*hundreds)<<16
	tens := (twos * 103 >> 10) & 0x000f_000f_000f_000f
	return tens | (twos-10*tens)<<8
}

var powersOfFive = func() (powers [23]uint64) {
	powers[0] = 1
	for i := 1; i < len(powers); i++ {
		powers[i] = 5 * powers[i-1]
	}
	return powers
}()

// shortestDecimal returns the decimal n / 10^places that has the fewest significant digits of all
// that parse to f. n is less than 1e17. f must be in [1e-6, 1e15) and not an integer.
//
// places is chosen so that neighboring floats are between 1 and 10 apart when scaled. The numbers
// that round to f then include the nearest integer, and at most one multiple of ten. The narrower
// gap below a power of two does not matter, because those scale to exact multiples of ten.
func shortestDecimal(f float64) (n uint64, places int) {
	raw := math.Float64bits(f)
	mantissa, binaryPlaces := raw&(1<<52-1)|1<<52, 1075-int(raw>>52)
	places = binaryPlaces*30103/100000 + 1 // The factor is log10(2).

	// gap, one, remainder and aboveTen are fixed-point numbers with shift fractional bits.
	shift := uint(binaryPlaces - places)
	gap, one := powersOfFive[places], uint64(1)<<shift
	high, low := bits.Mul64(mantissa, gap)
	n = high<<(64-shift) | low>>shift
	remainder := low & (one - 1)
	aboveTen := n%10*one + remainder
	switch {
	case 2*aboveTen < gap:
		return n - n%10, places
	case 2*(10*one-aboveTen) < gap:
		return n - n%10 + 10, places
	}
	return n + (remainder+one/2-1+n%2)>>shift, places // Round half to even.
}
