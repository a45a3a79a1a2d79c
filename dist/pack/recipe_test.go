package main

import (
	"bytes"
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/lib/release/recipe"
	"shoal.dev/shoal/test/need"
)

// TestRecipes makes both packages from an archive, and has their own tools judge them.
func TestRecipes(t *testing.T) {
	t.Chdir("../..")
	nfpm, err := filepath.Abs("bin/nfpm")
	must(t, err)
	need.Programs(t, nfpm, "zstd", "dpkg-deb", "rpm")

	machine := target{"linux", "arm64"}
	p := newFakePacker(t)
	p.targets, p.formats = []target{machine}, append(p.formats, packageFormats...)
	must(t, os.Symlink(nfpm, filepath.Join(p.binDir, "nfpm")))

	daemon := make([]byte, 1<<20)
	rand.Read(daemon)
	must(t, os.WriteFile(p.programPath(machine, "shoald"), daemon, 0o700))
	must(t, p.run())

	dir := p.outDir
	got := shell(t, dir, "tar -xf shoal-client_*; tar -xf shoal/machines/*.tar.zst; ls shoal/machines")
	if want := "SHA256SUMS\nshoal_1.2.3_arm64.tar.zst"; got != want {
		t.Errorf("the bundle has\n%s\nwant\n%s", got, want)
	}

	for format, describe := range map[release.Format]string{
		release.Deb: "dpkg-deb --info $f; dpkg-deb --contents $f",
		release.RPM: "rpm --dbpath $PWD/db -K --quiet $f; rpm --dbpath $PWD/db -qp --dump --scripts --suggests $f",
	} {
		var made bytes.Buffer
		must(t, recipe.Assemble(&made, os.DirFS(dir), format))
		must(t, os.WriteFile(filepath.Join(dir, "made"), made.Bytes(), 0o644))

		got := shell(t, dir, "f=made; "+describe)
		want := shell(t, dir, "f="+release.FileName(p.version, machine.arch, format)+"; "+describe)
		if got != want || !strings.Contains(got, "/usr/bin/shoald") {
			t.Errorf("the .%s from the archive is\n%s\nwant\n%s", format, got, want)
		}

		if info, err := os.Stat(filepath.Join(dir, recipe.Path(format))); err != nil || info.Size() > 1<<19 {
			t.Errorf("the recipe for the .%s holds the daemon, or is missing: %v", format, err)
		}
	}
}
