// Package escape detects the detach key sequence in terminal input.
//
// Sequences use Docker's notation: a comma-separated list of keys, each a letter, DEL, or ctrl- followed by a small
// letter or one of @ [ \ ] ^ _. The package holds no resources.
package escape

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
)

// defaultKeys is Docker's default detach sequence.
const defaultKeys = "ctrl-p,ctrl-q"

// ErrDetached is returned by a [Reader] that has read the detach sequence.
var ErrDetached = errors.New("read escape sequence")

// Parse converts a key sequence to bytes. An empty string means "ctrl-p,ctrl-q".
func Parse(keys string) ([]byte, error) {
	if keys == "" {
		keys = defaultKeys
	}

	var out []byte
	for key := range strings.SplitSeq(keys, ",") {
		name, ctrl := strings.CutPrefix(key, "ctrl-")
		switch {
		case !ctrl && len(key) == 1:
			out = append(out, key[0])
		case ctrl && len(name) == 1 && name[0] >= 'a' && name[0] <= 'z':
			out = append(out, name[0]-'a'+1)
		case ctrl && len(name) == 1 && strings.Contains(`[\]^_`, name):
			out = append(out, name[0]-'['+27)
		case key == "DEL":
			out = append(out, 127)
		case ctrl && name == "@":
			out = append(out, 0)
		default:
			return nil, fmt.Errorf("unknown character: '%s'", key)
		}
	}

	return out, nil
}

// Reader passes input through until it reads the detach sequence, then returns [ErrDetached]. It holds back a partial
// match until the match fails.
type Reader struct {
	src     io.Reader
	keys    []byte
	matched int
	buf     []byte
	out     []byte // scanned but not yet returned
	err     error  // returned once out is drained
}

// NewReader returns a Reader that scans r for keys. An empty sequence never matches.
func NewReader(r io.Reader, keys []byte) *Reader {
	return &Reader{src: r, keys: keys, buf: make([]byte, 32<<10)}
}

// Read implements io.Reader.
func (r *Reader) Read(p []byte) (int, error) {
	for len(r.out) == 0 {
		if r.err != nil {
			return 0, r.err
		}

		n, err := r.src.Read(r.buf)
		r.err = err
		r.scan(r.buf[:n])
		if err != nil && !errors.Is(r.err, ErrDetached) {
			r.out = append(r.out, r.keys[:r.matched]...)
			r.matched = 0
		}
	}

	n := copy(p, r.out)
	r.out = r.out[n:]
	return n, nil
}

func (r *Reader) scan(b []byte) {
	r.out = r.out[:0]
	if len(r.keys) == 0 {
		r.out = append(r.out, b...)
		return
	}

	for _, c := range b {
		// On a mismatch, keep holding the longest suffix that is still a prefix of the sequence.
		for r.matched > 0 && c != r.keys[r.matched] {
			held := r.keys[:r.matched]
			keep := r.matched - 1
			for keep > 0 && !bytes.HasSuffix(held, r.keys[:keep]) {
				keep--
			}

			r.out = append(r.out, held[:r.matched-keep]...)
			r.matched = keep
		}

		if c != r.keys[r.matched] {
			r.out = append(r.out, c)
			continue
		}

		r.matched++
		if r.matched == len(r.keys) {
			r.err = ErrDetached
			r.matched = 0
			return
		}
	}
}
