package logstore

import (
	"math/bits"

	"shoal.dev/shoal/internal/lib/logquery"
)

// A filter with at most maxFill of its bits set errs for fewer than one word in 500.
const (
	filterHashes   = 8
	maxFill        = 0.45
	minFilterBytes = 64
	maxFilterBytes = 32 << 10
)

// wordFilter is a Bloom filter. Its length is a power of two.
type wordFilter []byte

// probe returns the first bit of a word and the distance to each next one.
func probe(w logquery.Word) (bit, step uint32) {
	mixed := uint64(w^w>>32) * 0x9e3779b97f4a7c15
	return uint32(mixed >> 44), uint32(mixed>>24) | 1
}

func (f wordFilter) add(words []logquery.Word) {
	mask := uint32(len(f) - 1)
	for _, w := range words {
		bit, step := probe(w)
		for range filterHashes {
			f[bit>>3&mask] |= 1 << (bit & 7)
			bit += step
		}
	}
}

// mayHold reports false only if one of the words was never added.
func (f wordFilter) mayHold(words []logquery.Word) bool {
	mask := uint32(len(f) - 1)
	for _, w := range words {
		bit, step := probe(w)
		for range filterHashes {
			if f[bit>>3&mask]&(1<<(bit&7)) == 0 {
				return false
			}

			bit += step
		}
	}

	return true
}

// shrink folds f in half, in place, as often as maxFill allows. That fits it to its words without counting them.
func (f wordFilter) shrink() wordFilter {
	for len(f) > minFilterBytes {
		low, high := f[:len(f)/2], f[len(f)/2:]
		set := 0
		for i := range low {
			set += bits.OnesCount8(low[i] | high[i])
		}

		if float64(set) > maxFill*8*float64(len(low)) {
			break
		}

		for i := range low {
			low[i] |= high[i]
		}

		f = low
	}

	return f
}
