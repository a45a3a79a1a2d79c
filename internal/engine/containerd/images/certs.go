package images

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// loadTLSConfig returns the TLS configuration for a registry, or nil if it has no certificate files.
//
// It merges the HOST[:PORT] subdirectories of all dirs. As in Docker, NAME.crt is a CA in addition to the system's,
// and NAME.cert with NAME.key is a client certificate. The files are read on every call, so changes apply at once.
func loadTLSConfig(dirs []string, host string) (*tls.Config, error) {
	var c *tls.Config
	for _, dir := range dirs {
		dir = filepath.Join(dir, filepath.Base(host))
		files, err := os.ReadDir(dir)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}

		for _, f := range files {
			if c == nil {
				c = &tls.Config{MinVersion: tls.VersionTLS12}
			}

			if err := addCert(c, dir, f.Name()); err != nil {
				return nil, err
			}
		}
	}

	return c, nil
}

func addCert(c *tls.Config, dir, name string) error {
	base := strings.TrimSuffix(name, filepath.Ext(name))
	switch filepath.Ext(name) {
	case ".crt":
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return err
		}

		if c.RootCAs == nil {
			c.RootCAs, err = x509.SystemCertPool()
			if err != nil {
				c.RootCAs = x509.NewCertPool()
			}
		}

		if !c.RootCAs.AppendCertsFromPEM(b) {
			return fmt.Errorf("%s holds no certificate", filepath.Join(dir, name))
		}
	case ".cert":
		pair, err := tls.LoadX509KeyPair(filepath.Join(dir, name), filepath.Join(dir, base+".key"))
		if errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("missing key %s.key for client certificate %s. "+
				"CA certificates must use the extension .crt",
				base, name)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", filepath.Join(dir, name), err)
		}

		c.Certificates = append(c.Certificates, pair)
	case ".key":
		if _, err := os.Stat(filepath.Join(dir, base+".cert")); err != nil {
			return fmt.Errorf("missing client certificate %s.cert for key %s", base, name)
		}
	}

	return nil
}
