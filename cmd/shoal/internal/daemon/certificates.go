package daemon

import (
	"bytes"
	"fmt"
	"os"
	"strings"
)

// ReadCertificates reads a PEM file of roots for a setting that is not secret. It returns "" for an empty path.
func ReadCertificates(path string) (string, error) {
	if path == "" {
		return "", nil
	}

	data, err := os.ReadFile(path)
	if err == nil && (len(data) == 0 || bytes.Contains(data, []byte("PRIVATE KEY"))) {
		return "", fmt.Errorf("%s must hold a certificate and no private key", path)
	}

	return strings.TrimPrefix(string(data), "\uFEFF"), err
}
