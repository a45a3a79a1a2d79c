package lab_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/lab"
)

func TestUpgradeFromReleases(t *testing.T) {
	for _, version := range listReleases(t) {
		t.Run(version, func(t *testing.T) { upgradeFromClone(t, releaseClone(t, version)) })
	}
}

// upgradeFromClone adopts and upgrades a swarm that `make install` of the built clone at old has installed.
func upgradeFromClone(t *testing.T, old string) {
	const nodes = 5
	lt := newTestLabWith(t, lab.Options{Nodes: nodes, Off: true}).bootBare(nodes)
	for n := 1; n <= nodes; n++ {
		lt.onMachine(n, fmt.Sprintf("make -s -C %q install; systemctl start shoal", old))
	}

	lt.createSwarm(nodes, 3)
	lt.run("shoal up admin@198.18.0.1", "Run: shoal upgrade")
	lt.upgradeUnderLoad(nodes, 3, requestInterval, "shoal upgrade", lt.version())
	if tasks := lt.run("shoal service ps -q web"); len(strings.Fields(tasks)) != nodes {
		t.Error("the upgrade replaced tasks")
	}

	lt.run("shoal service update -q --update-monitor 100ms --image hello:2 web")

	lt.run("shoal swarm finish-upgrade; mkdir old; touch old/shoal_0.3.0_amd64.tar.zst")
	lt.expect(1, "shoal upgrade --downgrade --from old", "Only workers can go back", nothingChanged)
}

// listReleases returns the versions that make test-long has built, the oldest first. In other runs it skips the test.
func listReleases(t *testing.T) []string {
	t.Helper()
	versions := strings.Fields(os.Getenv("SHOAL_RELEASES"))
	if len(versions) == 0 {
		t.Skip("make test-long runs this")
	}

	return versions
}

// releaseClone returns the directory in which a release was built.
func releaseClone(t *testing.T, version string) string {
	t.Helper()
	root, err := lab.FindRoot()
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Contains(listReleases(t), version) {
		t.Fatalf("RELEASES in the Makefile lacks %s", version)
	}

	return filepath.Join(root, "bin/releases", version)
}
