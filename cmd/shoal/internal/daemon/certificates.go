package daemon

import (
	"fmt"
	"regexp"
	"strings"

	"shoal.dev/shoal/internal/lib/textfile"
)

// ReadCertificates reads a PEM file of roots for a setting that is not secret. It returns "" for an empty path.
func ReadCertificates(path string) (string, error) {
	if path == "" {
		return "", nil
	}

	const maxSize = 4 << 20 // bytes; many times a system's whole bundle
	data, err := textfile.Read(path, maxSize)
	if err == nil && (len(data) == 0 || strings.Contains(data, "PRIVATE KEY")) {
		return "", fmt.Errorf("%s must hold a certificate and no private key", path)
	}

	// encoding/pem skips a block that is indented, as one from a YAML file is.
	return regexp.MustCompile(`(?m)^[ \t]+`).ReplaceAllString(data, ""), err
}
