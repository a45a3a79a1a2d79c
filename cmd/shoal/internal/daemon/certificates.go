package daemon

import (
	"bytes"
	"fmt"
	"os"
	"regexp"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ReadCertificates reads a PEM file of roots for a setting that is not secret. It returns "" for an empty path.
func ReadCertificates(path string) (string, error) {
	if path == "" {
		return "", nil
	}

	data, err := os.ReadFile(path)
	if err == nil {
		data, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), data) // PowerShell writes UTF-16
	}
	if err == nil && (len(data) == 0 || bytes.Contains(data, []byte("PRIVATE KEY"))) {
		return "", fmt.Errorf("%s must hold a certificate and no private key", path)
	}

	// encoding/pem skips a block that is indented, as one from a YAML file is.
	return regexp.MustCompile(`(?m)^[ \t]+`).ReplaceAllString(string(data), ""), err
}
