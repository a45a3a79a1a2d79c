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
