package git

import (
	"crypto/ed25519"
	"encoding/pem"
	"fmt"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/lab/gitserver"
)

func TestMistakenKeysAreNamed(t *testing.T) {
	signer, key := gitserver.NewKey()
	locked, err := ssh.MarshalPrivateKeyWithPassphrase(ed25519.NewKeyFromSeed(make([]byte, 32)), "", []byte("phrase"))
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct{ secret, want string }{
		{strings.ReplaceAll(key, "\n", "\r\n"), "<nil>"},
		{string(pem.EncodeToMemory(locked)), "has a passphrase"},
		{string(ssh.MarshalAuthorizedKey(signer.PublicKey())), "holds a public key"},
		{strings.ReplaceAll(key, "\n", " "), "lost its line breaks"},
		{"token", "a token works with an https:// URL"},
	} {
		if _, err := parseKey(c.secret); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
}

func TestMistakenURLsAreNamed(t *testing.T) {
	for url, want := range map[string]string{
		"https://git.test/acme/shop/tree/main":            "/acme/shop#main",
		"https://git.test/acme/web/shop/-/blob/next/a.md": "/acme/web/shop#next",
		"https://git.test/acme/shop/src/branch/main":      "/acme/shop#main",
		"git@git.test:2222/acme/shop.git":                 "ssh://USER@HOST:PORT/PATH",
		"https://git.test/acme/tree/shop.git":             "",
		"ssh://git@git.test:2222/2024/shop.git":           "",
	} {
		u, err := cluster.ParseGitURL(url)
		if got := suggestURL(u); err != nil || !strings.HasSuffix(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q and %v, want %q", url, got, err, want)
		}
	}
}
