package site_test

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/dist/site"
	"shoal.dev/shoal/dist/site/sitetest"
	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/test/need"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	must(t, err)
	return string(content)
}

// write replaces a file, so that its hard links keep their content.
func write(t *testing.T, path, content string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, os.RemoveAll(path))
	must(t, os.WriteFile(path, []byte(content), 0o644))
}

// damage changes a byte near the end of a file, which in a package is part of the payload.
func damage(t *testing.T, path string) {
	t.Helper()
	content := []byte(read(t, path))
	content[len(content)-12] ^= 1
	write(t, path, string(content))
}

// snapshot returns a line for everything below dir, which changes if that does.
func snapshot(t *testing.T, dir string) string {
	t.Helper()
	var lines strings.Builder
	must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		target, _ := os.Readlink(path)
		fmt.Fprintf(&lines, "%s %s", strings.TrimPrefix(path, dir), target)
		if d.Type().IsRegular() {
			fmt.Fprintf(&lines, "%x", sha256.Sum256([]byte(read(t, path))))
		}
		lines.WriteString("\n")
		return nil
	}))

	return lines.String()
}

func checkUnchanged(t *testing.T, dir, before string) {
	t.Helper()
	if after := snapshot(t, dir); after != before {
		t.Errorf("%s was\n%s\nand is\n%s", dir, before, after)
	}
}

// clientFiles returns bundles for Linux and macOS, whose client is a script that tells its version and its system.
func clientFiles(t *testing.T, version string) map[string][]byte {
	t.Helper()
	files := map[string][]byte{}
	for _, system := range []string{"linux", "darwin"} {
		for _, arch := range []string{"amd64", "arm64"} {
			files[release.ClientFileName(version, system, arch)] = sitetest.Bundle(t, map[string][]byte{
				"shoal/shoal": fmt.Appendf(nil, "#!/bin/sh\necho Shoal version %s %s/%s\n", version, system, arch),
			})
		}
	}

	return files
}

func publishClients(t *testing.T, s *sitetest.Server, versions ...string) {
	t.Helper()
	for _, version := range versions {
		s.Add(t, s.Build(t, clientFiles(t, version)))
	}
}

func checkRefused(t *testing.T, s site.Site, from, want string) {
	t.Helper()
	before := snapshot(t, s.Dir)
	if _, _, err := s.Publish(t.Context(), from); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
	checkUnchanged(t, s.Dir, before)
}

func TestManualIsOfTheLatestRelease(t *testing.T) {
	s := sitetest.New(t)
	for _, step := range []struct{ version, want string }{
		{"1.0.0-rc.1", "1.0.0-rc.1"}, {"1.1.0", "1.1.0"}, {"1.0.1", "1.1.0"}, {"1.2.0-rc.1", "1.1.0"},
	} {
		s.Manual, s.ManualVersion = t.TempDir(), step.version
		write(t, filepath.Join(s.Manual, "index.html"), step.version)
		publishClients(t, s, step.version)

		if got := read(t, filepath.Join(s.Dir, "docs", "index.html")); got != step.want {
			t.Errorf("after %s the site has the manual of %s, want %s", step.version, got, step.want)
		}
	}
}

func TestLatestIsTheHighestStableRelease(t *testing.T) {
	s := sitetest.New(t)
	kept := map[string]string{}
	for _, step := range []struct{ version, latest string }{
		{"1.9.0-rc.1", ""},
		{"1.9.0", "1.9.0\n"},
		{"1.10.0", "1.10.0\n"},
		{"1.9.1", "1.10.0\n"},
		{"2.0.0-rc.1", "1.10.0\n"},
		{"2.0.0+0a1b2c3d.dirty", "1.10.0\n"},
	} {
		publishClients(t, s, step.version)
		if got, _ := os.ReadFile(filepath.Join(s.Dir, release.LatestFile)); string(got) != step.latest {
			t.Errorf("after %s, latest is %q, want %q", step.version, got, step.latest)
		}

		kept[s.Path(step.version, "")] = snapshot(t, s.Path(step.version, ""))
	}

	for dir, before := range kept {
		checkUnchanged(t, dir, before)
	}
}

func TestAPublishedVersionNeverChanges(t *testing.T) {
	s := sitetest.New(t)
	publishClients(t, s, "1.0.0")

	before := snapshot(t, s.Dir)
	publishClients(t, s, "1.0.0")
	checkUnchanged(t, s.Dir, before)

	name := release.ClientFileName("1.0.0", "linux", "amd64")
	changed, fewer, more := clientFiles(t, "1.0.0"), clientFiles(t, "1.0.0"), clientFiles(t, "1.0.0")
	changed[name] = sitetest.Bundle(t, nil)
	delete(fewer, name)
	more["notes.txt"] = nil
	for _, files := range []map[string][]byte{changed, fewer, more} {
		checkRefused(t, s.Site, s.Build(t, files), "A published version never changes")
	}
}

func TestSettingsAreNotInvented(t *testing.T) {
	_, _, err := site.Site{}.Publish(t.Context(), t.TempDir())
	for _, want := range []string{`"site https://HOST"`, `"key ssh-ed25519`, "SIGNING_KEY=", "SITE_DIR=",
		"OPENPGP_KEYS="} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestPublishRefuses(t *testing.T) {
	bundle := release.ClientFileName("1.1.0", "linux", "amd64")
	rebuild := func(t *testing.T, s *sitetest.Server, from *string, more map[string][]byte) {
		files := clientFiles(t, "1.1.0")
		maps.Copy(files, more)
		*from = s.Build(t, files)
	}

	for want, change := range map[string]func(t *testing.T, s *sitetest.Server, from *string){
		"make packages SIGNING_KEY=FILE": func(t *testing.T, _ *sitetest.Server, from *string) {
			must(t, os.Remove(filepath.Join(*from, release.SignatureFile)))
		},
		bundle + " does not match": func(t *testing.T, _ *sitetest.Server, from *string) {
			damage(t, filepath.Join(*from, bundle))
		},
		"the published release 1.0.0: shoal_1.0.0.spdx.json": func(t *testing.T, s *sitetest.Server, _ *string) {
			damage(t, s.Path("1.0.0", "shoal_1.0.0.spdx.json"))
		},
		"it holds the version 1.0.0": func(t *testing.T, s *sitetest.Server, _ *string) {
			must(t, os.CopyFS(s.Path("9.0.0", ""), os.DirFS(s.Path("1.0.0", ""))))
		},
		"the latest release, 1.0.0, is not in": func(t *testing.T, s *sitetest.Server, _ *string) {
			must(t, os.RemoveAll(s.Path("1.0.0", "")))
		},
		"clients would not trust": func(t *testing.T, s *sitetest.Server, _ *string) {
			s.SigningKey, _ = sitetest.NewKey(t)
		},
		"shoal_1.1.0_arm64.rpm": func(_ *testing.T, s *sitetest.Server, _ *string) { s.AllowPartial = false },
		"would misread":         func(_ *testing.T, s *sitetest.Server, _ *string) { s.Publisher.Site += "/it's" },
		"another run": func(t *testing.T, s *sitetest.Server, _ *string) {
			must(t, os.Mkdir(filepath.Join(s.Dir, ".staging"), 0o700))
		},
		"lists both": func(t *testing.T, s *sitetest.Server, from *string) {
			rebuild(t, s, from, clientFiles(t, "1.2.0"))
		},
		"listing the contents": func(t *testing.T, s *sitetest.Server, from *string) {
			rebuild(t, s, from, map[string][]byte{bundle: []byte("no archive")})
		},
		"OPENPGP_KEYS=": func(t *testing.T, s *sitetest.Server, from *string) {
			rebuild(t, s, from, map[string][]byte{"shoal_1.1.0_amd64.deb": nil})
		},
		`gpg has no key "nobody"`: func(t *testing.T, s *sitetest.Server, from *string) {
			need.Programs(t, "gpg")
			s.GnuPGHome, s.OpenPGPKeys = t.TempDir(), []string{"nobody"}
			rebuild(t, s, from, map[string][]byte{"shoal_1.1.0_amd64.deb": nil})
		},
	} {
		t.Run(want, func(t *testing.T) {
			s := sitetest.New(t)
			publishClients(t, s, "1.0.0")

			from := s.Build(t, clientFiles(t, "1.1.0"))
			change(t, s, &from)
			checkRefused(t, s.Site, from, want)
		})
	}
}

// TestTheSpareReplacesTheKey follows the steps of docs/internals/releasing.md.
func TestTheSpareReplacesTheKey(t *testing.T) {
	s := sitetest.New(t)
	publishClients(t, s, "1.0.0")
	c := newComputer(t, s) // keeps the script of before

	_, newSpare := sitetest.NewKey(t)
	s.SigningKey, s.Publisher.Keys[0] = s.SpareKey, newSpare
	checkRefused(t, s.Site, s.Build(t, clientFiles(t, "1.0.1")), "If its key was replaced, sign it again")

	must(t, os.Remove(s.Path("1.0.0", release.SignatureFile)))
	sitetest.Run(t, "ssh-keygen", "-Y", "sign", "-n", "shoal-release", "-f", s.SpareKey,
		s.Path("1.0.0", release.ChecksumFile))
	publishClients(t, s, "1.0.1")

	c.install("Shoal 1.0.1 is installed")
	newComputer(t, s).install("Shoal 1.0.0 is installed", "1.0.0")
}
