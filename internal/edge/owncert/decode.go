package owncert

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

const (
	// maxBlocks bounds the work on one file. A chain has two to four certificates.
	maxBlocks = 20
	// Clients refuse smaller keys.
	minRSABits   = 2048
	minCurveBits = 256
)

// blockPattern finds what encoding/pem skips without a word: a block that is indented, that follows a byte order mark,
// or that cat has joined to a file without a final newline.
var blockPattern = regexp.MustCompile(`(?s)-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END [A-Z0-9 ]+-----`)

// block is a block of PEM, with its body still in base64.
type block struct{ label, body string }

// decodeFile returns the file's one key, and at least one certificate.
func decodeFile(file []byte) (key crypto.Signer, certs []*x509.Certificate, _ error) {
	blocks, err := splitBlocks(file)
	if err != nil {
		return nil, nil, err
	}

	for _, b := range blocks {
		switch {
		case b.label == "CERTIFICATE":
			cert, err := x509.ParseCertificate(b.decode())
			if err != nil {
				return nil, nil, fmt.Errorf("certificate %d is damaged (%w): save it again", len(certs)+1, err)
			}
			certs = append(certs, cert)
		case strings.HasSuffix(b.label, "PRIVATE KEY"):
			next, err := parseKey(b)
			if err != nil {
				return nil, nil, err
			}
			if key != nil && !isKeyOf(key, next.Public()) {
				return nil, nil, errors.New("it has several private keys: give each certificate a secret of its own")
			}
			key = next
		}
	}

	if len(certs) == 0 {
		return nil, nil, explainMissingCertificate(blocks)
	}
	if key == nil {
		return nil, nil, errors.New("it has no private key: put both into one file, as with 'cat chain.pem key.pem'")
	}
	return key, certs, nil
}

func splitBlocks(file []byte) (blocks []block, _ error) {
	text := strings.ReplaceAll(string(file), "\x00", "") // makes ASCII of UTF-16, which PowerShell writes
	begun := strings.Count(text, "-----BEGIN ")
	if begun == 0 {
		return nil, errors.New("it is not in PEM, which has a line -----BEGIN CERTIFICATE-----: convert a .pfx " +
			"or .p12 with 'openssl pkcs12 -nodes -in FILE', and DER with 'openssl x509 -inform der -in FILE'")
	}
	if begun > maxBlocks {
		return nil, fmt.Errorf("it has %d blocks of PEM: give at most %d, for one certificate, its issuers and its key",
			begun, maxBlocks)
	}

	for _, match := range blockPattern.FindAllStringSubmatch(text, -1) {
		blocks = append(blocks, block{label: match[1], body: match[2]})
	}
	if len(blocks) != begun {
		return nil, errors.New("a block of PEM lacks its line -----END: save the whole file again")
	}

	return blocks, nil
}

// decode returns the block's bytes, or none if it is damaged.
func (b block) decode() []byte {
	der, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(b.body), ""))
	if err != nil {
		return nil
	}
	return der
}

func explainMissingCertificate(blocks []block) error {
	for _, b := range blocks {
		switch {
		case strings.HasSuffix(b.label, "CERTIFICATE REQUEST"):
			return errors.New("it has only the request for a certificate: use the file that the authority sent back")
		case b.label == "PKCS7":
			return errors.New("its certificates are in PKCS #7: " +
				"convert them with 'openssl pkcs7 -print_certs -in FILE'")
		}
	}
	return errors.New("it has no certificate: put it into one file with the key, as with 'cat chain.pem key.pem'")
}

func parseKey(b block) (crypto.Signer, error) {
	if b.label == "ENCRYPTED PRIVATE KEY" || strings.Contains(b.body, "Proc-Type:") {
		return nil, errors.New("the key is encrypted with a passphrase: remove that with 'openssl pkey -in key.pem'")
	}

	key, ok := parseAnyKey(b.decode()).(crypto.Signer)
	if !ok {
		return nil, fmt.Errorf("the block %.30s is damaged, or no key for TLS: "+
			"use RSA, ECDSA with a named curve of NIST, or Ed25519", b.label)
	}
	return key, nil
}

func checkStrength(key crypto.Signer) error {
	switch public := key.Public().(type) {
	case *rsa.PublicKey:
		if bits := public.N.BitLen(); bits < minRSABits {
			return fmt.Errorf("the RSA key has %d bits: use at least %d", bits, minRSABits)
		}
	case *ecdsa.PublicKey:
		if curve := public.Params(); curve.BitSize < minCurveBits {
			return fmt.Errorf("the key is on the curve %s, which TLS does not use: use P-256 or P-384", curve.Name)
		}
	}
	return nil
}

// parseAnyKey returns nil for no key. It tries each format, since some programs write the label of another.
func parseAnyKey(der []byte) any {
	if key, err := x509.ParsePKCS8PrivateKey(der); err == nil {
		return key
	}
	if key, err := x509.ParsePKCS1PrivateKey(der); err == nil {
		return key
	}
	if key, err := x509.ParseECPrivateKey(der); err == nil {
		return key
	}
	return nil
}
