// Package need ends a test whose machine lacks something, in one way for all packages: the test is skipped or, if
// SHOAL_REQUIRE_LAB is set as in CI, it fails.
package need

import (
	"os"
	"os/exec"
	"testing"
)

// Root ends the test unless it runs as root. With -short it skips the test even then, so that `make quick` is the same
// for everybody.
func Root(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("needs root, and -short was asked for")
	}
	if os.Geteuid() != 0 {
		Missing(t, "needs root")
	}
}

// Programs ends the test unless the programs are installed.
func Programs(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			Missing(t, "%s is not installed: run make ci-tools", name)
		}
	}
}

// Missing ends a test that cannot run here. The reason should say how to get what is missing.
func Missing(t testing.TB, format string, args ...any) {
	t.Helper()
	if os.Getenv("SHOAL_REQUIRE_LAB") != "" {
		t.Fatalf("SHOAL_REQUIRE_LAB is set: "+format, args...)
	}
	t.Skipf(format, args...)
}
