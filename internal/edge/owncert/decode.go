package owncert

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"

	"shoal.dev/shoal/internal/lib/textfile"
)

const (
	// maxBlocks bounds the work on one file. A chain has two to four certificates.
	maxBlocks = 20
	// Clients refuse smaller keys.
	minRSABits   = 2048
	minCurveBits = 256
)

// markerLines puts each BEGIN and END marker on a line of its own. Without that, encoding/pem skips a block that is
// indented, that is all on one line, or that cat has joined to a file without a final newline. The empty line
// ends the headers of an encrypted key.
var markerLines = strings.NewReplacer("-----BEGIN ", "\n-----BEGIN ", "-----END ", "\n\n-----END ", "-----", "-----\n")

// decodeFile returns the file's one key, and at least one certificate.
func decodeFile(file []byte) (key crypto.Signer, certs []*x509.Certificate, _ error) {
	blocks, err := splitBlocks(file)
	if err != nil {
		return nil, nil, err
	}

	for _, b := range blocks {
		switch {
		case b.Type == "CERTIFICATE":
			cert, err := x509.ParseCertificate(b.Bytes)
			if err != nil {
				return nil, nil, fmt.Errorf("certificate %d is damaged (%w): save it again", len(certs)+1, err)
			}
			certs = append(certs, cert)
		case strings.HasSuffix(b.Type, "PRIVATE KEY"):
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
		return nil, nil, errors.New("it has no certificate: put the one that the authority has issued into one " +
			"file with the key, and convert a .p7b first with 'openssl pkcs7 -print_certs -in FILE'")
	}
	if key == nil {
		return nil, nil, errors.New("it has no private key: put both into one file, as with 'cat chain.pem key.pem'")
	}
	return key, certs, nil
}

func splitBlocks(file []byte) (blocks []*pem.Block, _ error) {
	text := strings.Join(strings.Fields(textfile.Decode(file)), " ")
	if strings.Contains(text, "B\x00E\x00G\x00I\x00N") {
		return nil, errors.New("it has UTF-16 without a byte order mark at its start: save each file as UTF-8")
	}

	begun := strings.Count(text, "-----BEGIN ")
	if begun == 0 {
		return nil, errors.New("it is not in PEM, which has a line -----BEGIN CERTIFICATE-----: convert a .pfx " +
			"or .p12 with 'openssl pkcs12 -nodes -in FILE', and DER with 'openssl x509 -inform der -in FILE'")
	}
	if begun > maxBlocks {
		return nil, fmt.Errorf("it has %d blocks of PEM: give at most %d, for one certificate, its issuers and its key",
			begun, maxBlocks)
	}

	for b, rest := pem.Decode([]byte(markerLines.Replace(text))); b != nil; b, rest = pem.Decode(rest) {
		blocks = append(blocks, b)
	}
	if len(blocks) != begun {
		return nil, errors.New("a block of PEM is damaged, or lacks its line -----END: save the whole file again")
	}

	return blocks, nil
}

func parseKey(b *pem.Block) (crypto.Signer, error) {
	if b.Type == "ENCRYPTED PRIVATE KEY" || b.Headers["Proc-Type"] != "" {
		return nil, errors.New("the key is encrypted with a passphrase: remove that with 'openssl pkey -in key.pem'")
	}

	key, ok := parseAnyKey(b.Bytes).(crypto.Signer)
	if !ok {
		return nil, fmt.Errorf("the block %.30s is damaged, or no key for TLS: "+
			"use RSA, ECDSA with a named curve of NIST, or Ed25519", b.Type)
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
