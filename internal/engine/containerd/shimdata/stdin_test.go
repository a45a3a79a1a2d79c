package shimdata

import (
	"io"
	"os"
	"path/filepath"
	"testing"
)

func TestStdinReachesLateReader(t *testing.T) {
	for name, input := range map[string]string{"no input": "", "one line": "through\n"} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "stdin")
			stdin, err := CreateStdin(path)
			if err != nil {
				t.Fatal(err)
			}
			defer stdin.Close()

			if _, err := io.WriteString(stdin, input); err != nil {
				t.Fatal(err)
			}

			stdin.CloseWrite()

			got, err := os.ReadFile(path)
			if err != nil || string(got) != input {
				t.Errorf("read %q, %v; want %q", got, err, input)
			}
		})
	}
}
