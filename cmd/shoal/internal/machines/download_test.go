package machines

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/docker/cli/cli/streams"
	"github.com/hiddeco/sshsig"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/crypto/ssh"

	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/lib/release/publisher"
)

// The keys of a testSite. The client trusts the first two.
const (
	mainKey = iota
	spareKey
	strangersKey
)

const (
	testDir     = "releases/9.0.0/"
	testArchive = testDir + "shoal_9.0.0_amd64.tar.zst"
)

// testSite is a download site with the release 9.0.0, which the client is configured for.
type testSite struct {
	t     *testing.T
	dir   string
	url   string
	asked []string

	// answerArchive replaces the file server for testArchive.
	answerArchive http.HandlerFunc
}

func newTestSite(t *testing.T) *testSite {
	s := &testSite{t: t, dir: t.TempDir()}
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)

	s.url = server.URL
	s.write("publisher.conf", fmt.Sprintf("site %s\nkey %skey %s", s.url,
		ssh.MarshalAuthorizedKey(s.key(mainKey).PublicKey()), ssh.MarshalAuthorizedKey(s.key(spareKey).PublicKey())))
	t.Setenv(publisher.Variable, filepath.Join(s.dir, "publisher.conf"))

	s.write("latest", "9.0.0\n")
	s.write(testArchive, "programs")
	s.list("9.0.0", "programs")
	s.sign(mainKey, release.SignatureNamespace)
	return s
}

func (s *testSite) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.asked = append(s.asked, filepath.Base(r.URL.Path))
	if s.answerArchive != nil && r.URL.Path == "/"+testArchive {
		s.answerArchive(w, r)
		return
	}

	http.FileServer(http.Dir(s.dir)).ServeHTTP(w, r)
}

func (s *testSite) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *testSite) key(n byte) ssh.Signer {
	signer, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(bytes.Repeat([]byte{n}, ed25519.SeedSize)))
	s.must(err)
	return signer
}

func (s *testSite) write(name, text string) {
	s.must(os.MkdirAll(filepath.Dir(filepath.Join(s.dir, name)), 0o755))
	s.must(os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o644))
}

func (s *testSite) remove(name string) { s.must(os.Remove(filepath.Join(s.dir, name))) }

func (s *testSite) list(version, content string) {
	const lines = "%x  shoal_%s_amd64.tar.zst\n%[1]x  shoal_%s_arm64.tar.zst\n"
	s.write(testDir+release.ChecksumFile, fmt.Sprintf(lines, sha256.Sum256([]byte(content)), version))
}

func (s *testSite) sign(key byte, namespace string) {
	list, err := os.ReadFile(filepath.Join(s.dir, testDir, release.ChecksumFile))
	s.must(err)

	sig, err := sshsig.Sign(bytes.NewReader(list), s.key(key), sshsig.HashSHA512, namespace)
	s.must(err)
	s.write(testDir+release.SignatureFile, string(sshsig.Armor(sig)))
}

// download returns the archive as an upgrade of two nodes gets it.
func (s *testSite) download(to, arch string) (string, error) {
	d, err := startDownload(s.t.Context(), to)
	defer d.removeFiles()
	for i := 0; i < 2 && err == nil; i++ {
		err = d.fetchArchive(s.t.Context(), arch, streams.NewOut(io.Discard))
	}
	if err != nil {
		return "", err
	}

	return readSource(d.source, arch, release.Deb)
}

// readLocally returns the notices and the archive, as --from gets them.
func (s *testSite) readLocally() (string, error) {
	var notices strings.Builder
	src, err := openSource(filepath.Join(s.dir, testDir), &notices)
	s.must(err)

	content, err := readSource(src, "amd64", release.Archive)
	return "[" + notices.String() + "] " + content, err
}

func readSource(src *source, arch string, format release.Format) (string, error) {
	content, err := src.read(arch, format)
	return "got " + string(content), err
}

func TestReleaseIsVerified(t *testing.T) {
	const (
		unsigned  = "[Note: the release's files are not signed.\n] got programs"
		unchecked = "[Note: this client has no key with which to check the release's signature.\n] got programs"
	)

	for _, tt := range []struct {
		name              string
		change            func(*testSite)
		downloaded, local string
	}{
		{"sound", func(*testSite) {}, "got programs", "[] got programs"},
		{"the spare key", func(s *testSite) { s.sign(spareKey, release.SignatureNamespace) },
			"got programs", "[] got programs"},
		{"a changed file", func(s *testSite) { s.write(testArchive, "changed") },
			"does not match the signed SHA256SUMS", "does not match SHA256SUMS"},
		{"a changed file and list", func(s *testSite) { s.write(testArchive, "changed"); s.list("9.0.0", "changed") },
			"does not match its signature", "does not match its signature"},
		{"a wrong key", func(s *testSite) { s.sign(strangersKey, release.SignatureNamespace) },
			"does not trust", "does not trust"},
		{"signed for another purpose", func(s *testSite) { s.sign(mainKey, "git") },
			"does not match its signature", "does not match its signature"},
		{"an empty signature", func(s *testSite) { s.write(testDir+release.SignatureFile, "") },
			"not an OpenSSH signature", "not an OpenSSH signature"},
		{"no signature", func(s *testSite) { s.remove(testDir + release.SignatureFile) },
			"a download must be signed", unsigned},
		{"no list", func(s *testSite) { s.remove(testDir + release.ChecksumFile) }, "no such file", "SHA256SUMS: no"},
		{"an emptied list", func(s *testSite) { s.write(testDir+release.ChecksumFile, "") },
			"does not match its signature", "does not match its signature"},
		{"an emptied list and no signature",
			func(s *testSite) {
				s.write(testDir+release.ChecksumFile, "")
				s.remove(testDir + release.SignatureFile)
			},
			"a download must be signed", "does not match SHA256SUMS"},
		{"an old release under a new name",
			func(s *testSite) { s.list("8.0.0", "programs"); s.sign(mainKey, release.SignatureNamespace) },
			"signed, but for another version", "does not match SHA256SUMS"},
		{"a client without keys", func(s *testSite) { s.write("publisher.conf", "site "+s.url) },
			"needs a key", unchecked},
		{"a client without a site", func(s *testSite) { s.write("publisher.conf", "") },
			"needs a download site", unchecked},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newTestSite(t)
			tt.change(s)

			got, err := s.download(latest, "amd64")
			wantResult(t, "--to", got, err, tt.downloaded)
			got, err = s.readLocally()
			wantResult(t, "--from", got, err, tt.local)
		})
	}
}

func TestFileIsNotReplacedAfterItsCheck(t *testing.T) {
	s := newTestSite(t)
	src, err := openSource(filepath.Join(s.dir, testDir), io.Discard)
	s.must(err)

	for _, use := range []string{"the check", "the installation"} {
		got, err := readSource(src, "amd64", release.Deb)
		wantResult(t, use, got, err, "got programs")
		s.write(testArchive, "changed")
	}

	s.write(testDir+"shoal_9.0.0_amd64.deb", "planted")
	got, err := readSource(src, "amd64", release.Deb)
	wantResult(t, "a package that is not in the list", got, err, "amd64.deb does not match")
}

func TestDownloadTakesOnlyWhatIsNeeded(t *testing.T) {
	s := newTestSite(t)
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)

	got, err := s.download("v9.0.0", "amd64")
	wantResult(t, "download", got, err, "got programs")
	if want := []string{"SHA256SUMS", "SHA256SUMS.sig", filepath.Base(testArchive)}; !slices.Equal(s.asked, want) {
		t.Errorf("asked for %v, want %v", s.asked, want)
	}
	if left, _ := os.ReadDir(temp); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

func TestBadDownloads(t *testing.T) {
	s := newTestSite(t)
	expect := func(to, arch, want string) {
		t.Helper()
		got, err := s.download(to, arch)
		wantResult(t, to, got, err, want)
	}

	expect("9.0", "amd64", "invalid --to")
	expect("../9.0.0", "amd64", "invalid --to")
	expect("9.0.1+a", "amd64", "/releases/9.0.1%2Ba/SHA256SUMS")
	expect(latest, "riscv64", "has no archive for riscv64")

	for length, want := range map[string]string{"8": "cut off after 4 bytes", "1000000000": "larger than"} {
		s.answerArchive = func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", length)
			io.WriteString(w, "prog")
		}
		expect(latest, "amd64", want)
	}

	s.write("latest", "<html>")
	expect(latest, "amd64", `names no release, but "<html>"`)
	s.write("latest", "9.1.0-rc.1")
	expect(latest, "amd64", "names no release")
	s.write("latest", strings.Repeat("9", 100_000))
	expect(latest, "amd64", "larger than")
}

func TestOlderLatestIsRefused(t *testing.T) {
	running := func(version string) []swarm.Node {
		engine := swarm.EngineDescription{EngineVersion: version}
		return []swarm.Node{{ID: "silent"}, {Description: swarm.NodeDescription{Hostname: "a", Engine: engine}}}
	}

	wantResult(t, "newer", "ok", checkLatest("9.0.0", running("0.1.0-dev.1310+c7b18bf9")), "ok")
	wantResult(t, "the same", "ok", checkLatest("9.0.0", running("9.0.0")), "ok")
	wantResult(t, "below a node", "", checkLatest("9.0.0", running("9.0.1")), "but a has 9.0.1")
	wantResult(t, "below the client", "", checkLatest("0.2.0", running("0.1.0")), "but this client has")
}

func TestDownloadMeter(t *testing.T) {
	for isTerminal, want := range map[bool]string{
		false: "f: 0 of 12 MB\nf: 11 of 12 MB\nf: 12 of 12 MB\n",
		true:  "\rf: 0 of 12 MB\rf: 5 of 12 MB\rf: 11 of 12 MB\rf: 12 of 12 MB\n",
	} {
		var out strings.Builder
		meter := downloadMeter{out: &out, isTerminal: isTerminal, title: "f"}
		for _, done := range []int64{1, 2, 5e6, 11e6, 12e6, 12e6} {
			meter.show(done, 12e6)
		}

		meter.end()
		if out.String() != want {
			t.Errorf("got %q, want %q", out.String(), want)
		}
	}
}
