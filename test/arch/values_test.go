package arch_test

import (
	"regexp"
	"strings"
	"testing"
)

// TestDurationsAreReadByOneCode keeps a setting of Shoal's from refusing a duration that its neighbors take.
func TestDurationsAreReadByOneCode(t *testing.T) {
	// These read what is Docker's, Traefik's or restic's, or what no person types.
	foreign := []string{
		"internal/lib/timespec", "internal/engine/*", "internal/cluster/httproute/labels", "internal/volume/restic",
		"internal/api/httpapi", "internal/node/config", "cmd/containerd-shim-shoal-v1", "lab/*", "bench/*",
		"test/testsize",
	}

	ownReading := regexp.MustCompile(`time\.ParseDuration\(|Flags\(\)\.Duration\(|\.DurationVarP?\(`)
	for _, s := range productSources(t) {
		if !fitsAny(foreign, s.pkg) && ownReading.MatchString(strings.Join(readLines(t, s.name), "\n")) {
			t.Errorf("%s reads a duration by itself: use timespec.Duration or timespec.NewFlag", s.name)
		}
	}
}
