package owncert

import (
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/edge/owncert/certtest"
	"shoal.dev/shoal/test/need"
)

// makeFiles has openssl make a root, two intermediates, and certificates and keys in each of its formats.
const makeFiles = `
issue() { # NAME KEY ISSUER DAYS EXTENSIONS
	openssl req -new -key $2.key -subj /CN=$1 -out $1.csr
	printf "$5" >extensions
	openssl x509 -req -in $1.csr -CA $3.crt -CAkey $3.key -days $4 -extfile extensions -out $1.crt
}
for name in root upper lower ec; do openssl ecparam -name prime256v1 -genkey -out $name.key; done
openssl req -x509 -key root.key -subj /CN=root -days 99 -out root.crt
issue upper upper root 99 basicConstraints=CA:true
issue lower lower upper 99 basicConstraints=CA:true

openssl genrsa -traditional -out pkcs1.key 2048
openssl pkey -in pkcs1.key -out pkcs8.key
openssl genpkey -algorithm ed25519 -out ed.key
names='subjectAltName=DNS:WWW.example.test,DNS:*.example.test'
for name in ec pkcs1 ed; do issue $name $name lower 30 "$names"; done
issue older ec lower 3 "$names"
issue nameless ec lower 30 basicConstraints=CA:false
issue client ec lower 30 "$names\nextendedKeyUsage=clientAuth"
issue address ec lower 30 "$names,IP:192.0.2.1"
cat lower.crt upper.crt >chain

openssl pkey -in ec.key -aes256 -passout pass:word -out locked8.key
openssl rsa -in pkcs1.key -traditional -aes256 -passout pass:word -out locked1.key
openssl genrsa -out small.key 1024
openssl ecparam -name secp224r1 -genkey -out p224.key
openssl ecparam -name secp256k1 -genkey -out k1.key
openssl pkcs12 -export -in ec.crt -inkey ec.key -certfile chain -passout pass: -out pfx
openssl pkcs12 -nodes -in pfx -passin pass: -out unpacked
openssl x509 -in ec.crt -text -out described
openssl x509 -in ec.crt -outform der -out der
openssl crl2pkcs7 -nocrl -certfile ec.crt -out p7b
`

// runOpenSSL returns a function that joins the named files of makeFiles, each after the edits.
func runOpenSSL(t *testing.T) func(names string, edits ...func(string) string) []byte {
	need.Programs(t, "openssl")
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", makeFiles)
	cmd.Dir = t.TempDir()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}

	return func(names string, edits ...func(string) string) (joined []byte) {
		for name := range strings.FieldsSeq(names) {
			data, err := os.ReadFile(filepath.Join(cmd.Dir, name))
			if err != nil {
				t.Fatal(err)
			}
			for _, edit := range edits {
				data = []byte(edit(string(data)))
			}
			joined = append(joined, data...)
		}
		return joined
	}
}

func replace(old, with string) func(string) string {
	return func(text string) string { return strings.ReplaceAll(text, old, with) }
}

func withBOM(text string) string { return "\uFEFF" + text }

func inUTF16(text string) string {
	return "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"
}

func TestFilesOfOpenSSL(t *testing.T) {
	cat := runOpenSSL(t)
	now := time.Now()
	const usual = "ec.crt chain ec.key"

	for name, tt := range map[string]struct {
		file []byte
		leaf string
	}{
		"SEC 1 after parameters": {cat(usual), "ec"},
		"PKCS #1":                {cat("pkcs1.crt chain pkcs1.key"), "pkcs1"},
		"PKCS #8":                {cat("pkcs1.crt chain pkcs8.key"), "pkcs1"},
		"Ed25519":                {cat("ed.crt chain ed.key"), "ed"},
		"key first":              {cat("ec.key ec.crt chain"), "ec"},
		"out of order":           {cat("upper.crt root.crt ec.crt ec.key lower.crt"), "ec"},
		"everything in a folder": {cat("older.crt ec.crt ec.csr chain chain pkcs1.crt ec.key ec.key"), "ec"},
		"from a .pfx":            {cat("unpacked"), "ec"},
		"with its description":   {cat("described chain ec.key"), "ec"},
		"CRLF and BOM":           {cat(usual, replace("\n", "\r\n"), withBOM), "ec"},
		"UTF-16":                 {cat(usual, replace("\n", "\r\n"), inUTF16), "ec"},
		"no final newlines":      {cat(usual, strings.TrimSpace), "ec"},
		"indented":               {cat(usual, replace("\n", " \n    ")), "ec"},
		"on one line":            {cat(usual, replace("\n", " ")), "ec"},
	} {
		cert, warnings, err := Read(tt.file, now)
		if err != nil || warnings != nil {
			t.Errorf("%s: %v, %q", name, err, warnings)
			continue
		}

		if _, err := tls.X509KeyPair([]byte(cert.Pair.Chain), []byte(cert.Pair.Key)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if want := string(cat(tt.leaf + ".crt chain")); cert.Pair.Chain != want {
			t.Errorf("%s: got the chain\n%swant\n%s", name, cert.Pair.Chain, want)
		}
		if !slices.Equal(cert.Names, []string{"*.example.test", "www.example.test"}) || cert.Issuer != "lower" {
			t.Errorf("%s: got %+v", name, cert.OwnCertificateInfo)
		}
	}

	for _, tt := range []struct {
		file []byte
		now  time.Time
		want string
	}{
		{cat("ec.crt locked8.key"), now, "encrypted with a passphrase"},
		{cat("pkcs1.crt locked1.key"), now, "encrypted with a passphrase"},
		{cat("ec.crt chain pkcs1.key"), now, "the key fits none"},
		{cat("chain ec.key"), now, "the key fits none"},
		{cat("ec.crt ec.key pkcs1.key"), now, "several private keys"},
		{cat("ec.crt chain"), now, "no private key"},
		{cat("ec.key"), now, "no certificate"},
		{cat("ec.csr ec.key"), now, "no certificate"},
		{cat("p7b ec.key"), now, "openssl pkcs7"},
		{cat("pfx"), now, "openssl pkcs12"},
		{cat("der"), now, "-inform der"},
		{cat("ec.crt small.key"), now, "has 1024 bits"},
		{cat("ec.crt p224.key"), now, "curve P-224"},
		{cat("ec.crt k1.key"), now, "no key for TLS"},
		{cat("nameless.crt ec.key"), now, "subjectAltName"},
		{cat("client.crt ec.key"), now, "not for servers"},
		{cat(usual)[:len(cat(usual))-40], now, "lacks its line -----END"},
		{cat(usual, replace("MII", "MI")), now, "a block of PEM is damaged"},
		{cat(usual, replace("MII", "AAA")), now, "certificate 1 is damaged"},
		{cat(usual, inUTF16)[2:], now, "UTF-16 without a byte order mark"},
		{append(cat("ec.crt chain"), cat("ec.key", inUTF16)...), now, "save each file as UTF-8"},
		{cat(strings.Repeat("ec.crt ", maxBlocks+1)), now, "give at most 20"},
		{cat(usual), now.AddDate(0, 0, 31), "expired at"},
		{cat(usual), now.AddDate(0, 0, -1), "not valid before"},
		{cat("ec.crt ec.key"), now, `<nil> [the secret lacks the certificate of the issuer "lower"`},
		{cat("address.crt chain ec.key"), now, "<nil> [the edge serves the certificate only for its host names"},
	} {
		_, warnings, err := Read(tt.file, tt.now)
		if got := fmt.Sprint(err, " ", warnings); !strings.Contains(got, tt.want) {
			t.Errorf("got %s, want %s", got, tt.want)
		}
	}
}

func FuzzRead(f *testing.F) {
	cert, key := certtest.New(f, 30, "www.example.test")
	f.Add([]byte(key + cert))
	f.Add([]byte(inUTF16(cert + key)))

	f.Fuzz(func(t *testing.T, file []byte) {
		got, _, err := Read(file, time.Now())
		if err != nil {
			return
		}

		_, err = tls.X509KeyPair([]byte(got.Pair.Chain), []byte(got.Pair.Key))
		if err != nil || len(got.Names) == 0 {
			t.Errorf("an edge cannot serve %+v: %v", got, err)
		}
	})
}
