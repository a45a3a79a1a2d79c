package compose

import (
	"fmt"
	"io"
	"strings"
	"testing"
)

func loadText(t *testing.T, file string, o Options, w io.Writer) *Stack {
	t.Helper()
	o.Files, o.Stdin = []string{"-"}, strings.NewReader(file)
	o.IsComposeMode = true
	s, err := Load("shop", o, w)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestCleanSecretVariables(t *testing.T) {
	const variable, utf16 = "{source: k, target: 'env:K'}", "\xff\xfep\x00\r\x00\n\x00"
	for _, c := range []struct {
		uses, data string
		isSwarm    bool
		want       string
	}{
		{variable, "\ufeffp\r\n", false, `"p\n" <nil>`},
		{variable, "p\xff\n", false, `"p\xff\n" <nil>`},
		{variable, "p\r\n", true, `"p\r\n" <nil>`},
		{variable, utf16, true, `"p\n" <nil>`},
		{variable + ", k", "p\r\n", false, `"p\r\n" <nil>`},
		{variable, "p\x00", false, "cannot hold a NUL"},
	} {
		file := "services: {a: {image: x, restart: always, secrets: [" + c.uses + "]}}\nsecrets: {k: {x-command: c}}"
		s := loadText(t, file, Options{}, io.Discard)
		s.adapter.IsComposeMode = !c.isSwarm
		s.SetSecret("k", []byte(c.data))

		err := s.CleanSecretVariables()
		if got := fmt.Sprintf("%q %v", s.Secrets[0].Data, err); !strings.Contains(got, c.want) {
			t.Errorf("%q as %s: got %s, want %s", c.data, c.uses, got, c.want)
		}
	}
}
