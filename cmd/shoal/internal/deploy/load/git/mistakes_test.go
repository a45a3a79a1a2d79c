package git

import (
	"crypto/ed25519"
	"encoding/pem"
	"fmt"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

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
