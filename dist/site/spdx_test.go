package site_test

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	spdxjson "github.com/spdx/tools-golang/json"
	"github.com/spdx/tools-golang/spdx"
	"github.com/spdx/tools-golang/spdxlib"

	"shoal.dev/shoal/dist/site/sitetest"
	"shoal.dev/shoal/internal/lib/release"
)

const carried = `# PROGRAM NAME VERSION LICENSE SOURCE
shoal-runc libseccomp 2.6.0-2 LGPL-2.1-only pkg:deb/debian/libseccomp@2.6.0-2
shoal-runc glibc 2.41-12 LGPL-2.1-or-later pkg:deb/debian/glibc@2.41-12
shoal-restic restic 0.18.0-1 BSD-2-Clause pkg:deb/debian/restic@0.18.0-1
`

// machineArchive returns a .tar.zst in which the files in bin are executable.
func machineArchive(t *testing.T, files map[string]string) []byte {
	t.Helper()
	var out bytes.Buffer
	compressor, err := zstd.NewWriter(&out, zstd.WithEncoderLevel(zstd.SpeedFastest))
	must(t, err)

	archive := tar.NewWriter(compressor)
	for name, content := range files {
		header := &tar.Header{Name: name, Mode: 0o644, Size: int64(len(content))}
		if strings.HasPrefix(name, "bin/") {
			header.Mode = 0o755
		}

		must(t, archive.WriteHeader(header))
		_, err := archive.Write([]byte(content))
		must(t, err)
	}

	must(t, archive.Close())
	must(t, compressor.Close())
	return out.Bytes()
}

func windowsBundle(t *testing.T) []byte {
	t.Helper()
	var out bytes.Buffer
	archive, header := zip.NewWriter(&out), &zip.FileHeader{Name: "shoal/shoal.exe"}
	header.SetMode(0o755)
	_, err := archive.CreateHeader(header)
	must(t, err)
	must(t, archive.Close())
	return out.Bytes()
}

// listContents returns "PROGRAM for PLATFORM: PACKAGE-URL" for each component, and the same with each checksum.
func listContents(doc *spdx.Document) []string {
	packages := map[spdx.ElementID]*spdx.Package{}
	var lines []string
	for _, p := range doc.Packages {
		packages[p.PackageSPDXIdentifier] = p
		for _, sum := range p.PackageChecksums {
			lines = append(lines, p.PackageName+" "+p.PackageSummary+": "+sum.Value)
		}
	}

	for _, r := range doc.Relationships {
		for _, ref := range packages[r.RefB.ElementRefID].PackageExternalReferences {
			parent := packages[r.RefA.ElementRefID]
			lines = append(lines, parent.PackageName+" "+parent.PackageSummary+": "+ref.Locator)
		}
	}

	return lines
}

func TestSPDXListsWhatIsInThePrograms(t *testing.T) {
	self, err := os.Executable()
	must(t, err)
	daemon := read(t, self)

	s := sitetest.New(t)
	s.ConsoleLockFile = "../../internal/api/console/web/package-lock.json"
	files := clientFiles(t, "1.0.0")
	files[release.ClientFileName("1.0.0", "windows", "amd64")] = windowsBundle(t)
	files[release.FileName("1.0.0", "arm64", release.Archive)] = machineArchive(t, map[string]string{
		"bin/shoald":                  daemon,
		"bin/shoal":                   "client",
		"bin/shoal-runc":              "runc",
		"bin/shoal-restic":            "restic",
		"share/doc/shoal/carried.txt": carried,
	})
	s.Add(t, s.Build(t, files))

	text := read(t, s.Path("1.0.0", "shoal_1.0.0.spdx.json"))
	signed := fmt.Sprintf("%x  shoal_1.0.0.spdx.json\n", sha256.Sum256([]byte(text)))
	if list := read(t, s.Path("1.0.0", release.ChecksumFile)); !strings.Contains(list, signed) {
		t.Errorf("the checksums lack %s%s", signed, list)
	}

	doc, err := spdxjson.Read(strings.NewReader(text))
	must(t, err)
	must(t, spdxlib.ValidateDocument(doc))

	got := listContents(doc)
	for _, want := range []string{
		fmt.Sprintf("shoald for linux/arm64: %x", sha256.Sum256([]byte(daemon))),
		"shoald for linux/arm64: pkg:golang/stdlib@" + strings.Fields(runtime.Version())[0][len("go"):],
		"shoald for linux/arm64: pkg:npm/preact@",
		"shoald for linux/arm64: pkg:npm/%40xterm/xterm@",
		"shoal-runc for linux/arm64: pkg:deb/debian/libseccomp@2.6.0-2",
		"shoal-runc for linux/arm64: pkg:deb/debian/glibc@2.41-12",
		"shoal-restic for linux/arm64: pkg:deb/debian/restic@0.18.0-1",
		"shoal for darwin/arm64: ",
		"shoal.exe for windows/amd64: ",
	} {
		if !slices.ContainsFunc(got, func(line string) bool { return strings.HasPrefix(line, want) }) {
			t.Errorf("%q is not in\n%s", want, strings.Join(got, "\n"))
		}
	}

	if strings.Contains(text, "typescript") {
		t.Error("a tool for development is listed")
	}
}
