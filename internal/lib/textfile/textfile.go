// Package textfile reads the text files that users write, however their editors have saved them. Every line-based
// format goes through [Decode], so that all accept the same encodings and line ends.
package textfile

import (
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// Read returns the decoded text of a file that has at most limit bytes.
func Read(path string, limit int) (string, error) {
	data, err := ReadBytes(path, limit)
	return Decode(data), err
}

// ReadBytes returns the unchanged content of a file. It stops reading, and fails, after limit bytes.
func ReadBytes(path string, limit int) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	return ReadAll(f, path, limit)
}

// ReadAll is [ReadBytes] for a stream, which errors call name.
func ReadAll(r io.Reader, name string, limit int) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, int64(limit)+1))
	if err != nil {
		return nil, err
	}
	if len(data) > limit {
		return nil, fmt.Errorf("%s has more than %d bytes", name, limit)
	}
	return data, nil
}

// Decode returns the result of [ToUTF8] with LF in place of each CRLF and bare CR.
func Decode(data []byte) string { return lineEnds.Replace(string(ToUTF8(data))) }

// ToUTF8 removes a byte order mark, and converts the UTF-16 that PowerShell writes. Data without a mark is unchanged.
func ToUTF8(data []byte) []byte {
	// This cannot fail: the decoder puts U+FFFD in the place of invalid UTF-16.
	decoded, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), data)
	return decoded
}
