package logquery

import (
	"bytes"
	"unicode"
	"unicode/utf8"
)

// Word is the hash of a run of letters and digits, in lower case. Indexes store it: a change to how text is split or
// hashed needs a new version of theirs.
type Word uint64

// AppendWords appends the words of a line's text to words.
func AppendWords(words []Word, text []byte) []Word {
	const basis, prime = 14695981039346656037, 1099511628211 // FNV-1a

	text = StripColors(text)
	hash := Word(basis)
	for i := 0; i < len(text); {
		r, size := rune(text[i]), 1
		var inWord bool
		if r < utf8.RuneSelf {
			inWord = isAlphanumeric(r)
			r |= 'a' - 'A' // digits have this bit already
		} else {
			r, size = utf8.DecodeRune(text[i:])
			r = unicode.ToLower(r)
			inWord = isWordRune(r)
		}

		i += size
		if inWord {
			hash = (hash ^ Word(r)) * prime
		} else if hash != basis {
			words = append(words, hash)
			hash = basis
		}
	}

	if hash != basis {
		words = append(words, hash)
	}

	return words
}

func isAlphanumeric(r rune) bool {
	return 'a' <= r && r <= 'z' || '0' <= r && r <= '9' || 'A' <= r && r <= 'Z'
}

// isWordRune reports whether r continues a word. Letters without case do not: many of their scripts have no spaces
// between words, so a term in them must match anywhere.
func isWordRune(r rune) bool {
	if r < utf8.RuneSelf {
		return isAlphanumeric(r)
	}

	return unicode.IsLower(unicode.ToLower(r))
}

// containsWhole reports whether term occurs in text without starting or ending inside a word.
func containsWhole(text, term []byte) bool {
	splitsWord := func(at int) bool {
		before, _ := utf8.DecodeLastRune(text[:at])
		after, _ := utf8.DecodeRune(text[at:])
		return isWordRune(before) && isWordRune(after)
	}

	for at := 0; at < len(text); at++ {
		i := bytes.Index(text[at:], term)
		if i < 0 {
			break
		}

		at += i
		if !splitsWord(at) && !splitsWord(at+len(term)) {
			return true
		}
	}

	return false
}

// appendLower appends text in lower case. It does not allocate for ASCII.
func appendLower(b, text []byte) []byte {
	for i, c := range text {
		if c >= utf8.RuneSelf {
			return append(b, bytes.ToLower(text[i:])...)
		}

		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}

		b = append(b, c)
	}

	return b
}

// StripColors returns text without a terminal's color codes, whose final "m" would become part of the next word.
func StripColors(text []byte) []byte {
	const escape = 0x1b
	if bytes.IndexByte(text, escape) < 0 {
		return text
	}

	plain := make([]byte, 0, len(text))
	for len(text) > 0 {
		if code, ok := bytes.CutPrefix(text, []byte{escape, '['}); ok {
			if rest, ok := bytes.CutPrefix(bytes.TrimLeft(code, "0123456789;:"), []byte("m")); ok {
				text = rest
				continue
			}
		}

		plain = append(plain, text[0])
		text = text[1:]
	}

	return plain
}
