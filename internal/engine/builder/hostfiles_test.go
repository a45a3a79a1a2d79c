package builder

import (
	"os"
	"path/filepath"
	"testing"
)

func TestCopiesFollowTheHostsFiles(t *testing.T) {
	certs := t.TempDir()
	ca := filepath.Join(certs, "registry.test:5000", "ca.crt")
	if err := os.Mkdir(filepath.Dir(ca), 0o700); err != nil {
		t.Fatal(err)
	}

	copies := hostFileCopies{root: t.TempDir()}
	for _, want := range []string{"", "first", "second", "", "second"} { // "" is no file
		err := os.RemoveAll(ca)
		if want != "" {
			err = os.WriteFile(ca, []byte(want), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}

		if err := copies.refresh([]string{certs}); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(copies.root + ca); string(got) != want {
			t.Errorf("got %q and %v, want %q", got, err, want)
		}
	}
}
