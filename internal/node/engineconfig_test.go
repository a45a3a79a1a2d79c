package node

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/node/config"
)

func TestLoadConfigRefusesWhatAStartRefuses(t *testing.T) {
	file := filepath.Join(t.TempDir(), "daemon.json")
	if err := os.WriteFile(file, fmt.Appendf(nil, `{"shim": %q}`, file), 0o700); err != nil {
		t.Fatal(err)
	}

	long := strings.Repeat("/long", 30)
	for args, want := range map[string]string{
		"-log-opt cache-max-file=5":      "",
		"-log-opt colour=red":            "unknown log opt 'colour'",
		"-log-driver awslogs":            "no log driver named 'awslogs'",
		"-insecure-registry a/b":         `insecure registry "a/b"`,
		"-exec-root " + long:             "is longer than",
		"-data-root " + file:             "not a directory",
		"-pidfile " + filepath.Dir(file): "is a directory",
		"-H unix://" + long:              "at most 107 bytes",
		"-H unix:///a -host unix:///a":   "listed twice",
	} {
		cmd, err := config.ParseCommandLine(append(strings.Fields(args), "-config-file", file))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := LoadConfig(cmd); (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v; want %q", args, err, want)
		}
	}
}

// Earlier versions ignored these values, so an upgrade must not stop at them.
func TestLoadConfigToleratesHarmlessMistakes(t *testing.T) {
	file := filepath.Join(t.TempDir(), "daemon.json")
	for setting, warning := range map[string]string{
		`"builder": true`: "default limits",
		`"builder": {"gc": {"defaultKeepStorage": 20}}`:                        "default limits",
		`"builder": {"gc": {"defaultKeepStorage": "10%"}}`:                     `"10%"`,
		`"builder": {"gc": {"policy": [{"filter": {"until": {"1h": true}}}]}}`: "default limits",
		`"builder": {"history": {"maxEntries": 5}}`:                            "no effect",
		`"registry-mirrors": ["https://mirror.test/?a=b"]`:                     "query",
		`"log-driver": "fluentd", "log-opts": {"fluentd-max-retries": "-1"}`:   "",
	} {
		if err := os.WriteFile(file, fmt.Appendf(nil, `{"shim": %q, %s}`, file, setting), 0o700); err != nil {
			t.Fatal(err)
		}

		cmd, err := config.ParseCommandLine([]string{"-config-file", file})
		if err != nil {
			t.Fatal(err)
		}
		if cfg, err := LoadConfig(cmd); err != nil || !strings.Contains(fmt.Sprint(cfg.Warnings()), warning) {
			t.Errorf("%s: error %v, warnings %q; want %q", setting, err, cfg.Warnings(), warning)
		}
	}
}
