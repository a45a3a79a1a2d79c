package publisher

import (
	"crypto/sha256"
	"encoding/hex"
	"io"
	"path"
	"strings"

	"shoal.dev/shoal/internal/lib/textfile"
)

// Checksums holds the SHA-256 of files, in lower-case hexadecimal, by their names.
type Checksums map[string]string

// ParseChecksums reads the output of sha256sum, also after a Windows editor has saved it. It skips other lines.
func ParseChecksums(list []byte) Checksums {
	sums := Checksums{}
	for line := range strings.Lines(textfile.Decode(list)) {
		if name, sum, ok := parseChecksum(strings.TrimSpace(line)); ok {
			sums[path.Base(name)] = strings.ToLower(sum)
		}
	}

	return sums
}

func parseChecksum(line string) (name, sum string, ok bool) {
	sum, name, _ = strings.Cut(line, " ")
	name = strings.TrimLeft(name, " *") // the star means binary mode
	raw, err := hex.DecodeString(sum)
	return name, sum, err == nil && len(raw) == sha256.Size && name != ""
}

// Match reads content to its end, and reports whether it is the file of that name in the list.
func (c Checksums) Match(name string, content io.Reader) (bool, error) {
	hash := sha256.New()
	if _, err := io.Copy(hash, content); err != nil {
		return false, err
	}

	return c[name] == hex.EncodeToString(hash.Sum(nil)), nil
}
