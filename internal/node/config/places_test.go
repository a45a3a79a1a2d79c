package config

import (
	"os"
	"path/filepath"
	"testing"
)

func TestLoadPlaces(t *testing.T) {
	for content, want := range map[string]string{ // the data root, or "" for an error
		``:                    "/var/lib/shoal",
		`{"log-level": "x",}`: "/var/lib/shoal",
		`{"data-root": "/data/", "unknown": 1, "hosts": 2}`: "/data",
		`{"data-root": "/data",}`:                           "",
		`{"data-root": 1}`:                                  "",
		"{\x00}\x00":                                        "",
		`{"exec-root": ""}`:                                 "",
	} {
		file := filepath.Join(t.TempDir(), "daemon.json")
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}

		cmd, err := ParseCommandLine([]string{"--config-file", file})
		if err != nil {
			t.Fatal(err)
		}

		if cfg, err := cmd.LoadPlaces(); cfg.DataRoot != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q and %v, want %q", content, cfg.DataRoot, err, want)
		}
	}
}
