package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestFlagsOverrideTheFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "daemon.json")
	cmd, err := ParseCommandLine([]string{
		"-label", "a=1", "-label", "b=2", "-log-opt", "max-file=3",
		"-tls=false", "-disk-full", "90", "-config-file", file,
	})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := cmd.Load(); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("missing file: %v", err)
	}

	// The second round is a reload.
	for _, level := range []string{"warn", "error"} {
		want := validConfig(t)
		want.LogLevel = level
		want.Labels = []string{"a=1", "b=2"}
		want.LogOpts = map[string]string{"max-size": "1m", "max-file": "3"}
		want.TLS = new(bool)
		if err := want.Validate(); err != nil {
			t.Fatal(err)
		}

		const text = `{"shim": %q, "log-level": %q, "labels": ["c=3"], "disk-full": 50, "log-opts": {"max-size": "1m"}}`
		if err := os.WriteFile(file, fmt.Appendf(nil, text, want.Shim, level), 0o600); err != nil {
			t.Fatal(err)
		}

		got, err := cmd.Load()
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got, cmp.AllowUnexported(Config{})); diff != "" {
			t.Error(diff)
		}
	}
}
