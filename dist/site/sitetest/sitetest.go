// Package sitetest serves a download site to a test, on loopback and with keys that are made for that test.
package sitetest

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"shoal.dev/shoal/dist/site"
	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/test/need"
)

// Server serves the files in Dir at Publisher.Site. A test may change either them or the settings.
type Server struct {
	site.Site
	// SpareKey is the file of the publisher's second key.
	SpareKey string
	// PublisherFile is what SHOAL_PUBLISHER must name for a client to use this site.
	PublisherFile string
}

// New returns a server without releases, which ends with the test.
func New(t testing.TB) *Server {
	t.Helper()
	temp := t.TempDir()
	s := &Server{PublisherFile: filepath.Join(temp, "publisher.conf")}
	s.Dir, s.AllowPartial = filepath.Join(temp, "site"), true

	s.ConsoleLockFile = filepath.Join(temp, "package-lock.json")
	must(t, os.WriteFile(s.ConsoleLockFile, []byte("{}"), 0o644))

	files := http.FileServer(http.Dir(s.Dir))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Clients tell a file's versions apart by whole seconds, and a test publishes faster.
		r.Header.Del("If-Modified-Since")
		r.Header.Del("Range")
		files.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	s.Publisher.Site = server.URL

	conf := "site " + server.URL + "\n"
	for _, file := range []*string{&s.SigningKey, &s.SpareKey} {
		var public ssh.PublicKey
		*file, public = NewKey(t)
		s.Publisher.Keys = append(s.Publisher.Keys, public)
		conf += "key " + string(ssh.MarshalAuthorizedKey(public))
	}
	must(t, os.WriteFile(s.PublisherFile, []byte(conf), 0o644))

	return s
}

// NewKey returns the file of a new SSH key, and its public half.
func NewKey(t testing.TB) (string, ssh.PublicKey) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "key")
	Run(t, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", file)

	line, err := os.ReadFile(file + ".pub")
	must(t, err)
	public, _, _, _, err := ssh.ParseAuthorizedKey(line)
	must(t, err)

	return file, public
}

// AddOpenPGPKey makes a key, which a site with a .deb or an .rpm needs, and appends it to OpenPGPKeys.
func (s *Server) AddOpenPGPKey(t testing.TB) {
	t.Helper()
	if s.GnuPGHome == "" {
		// A test's own directory can be too long a path for the agent's socket.
		home, err := os.MkdirTemp("", "gnupg")
		must(t, err)

		s.GnuPGHome = home
		t.Cleanup(func() {
			_ = exec.Command("gpgconf", "--homedir", home, "--kill", "gpg-agent").Run()
			_ = exec.Command("gpgconf", "--homedir", home, "--remove-socketdir").Run()
			_ = os.RemoveAll(home)
		})
	}

	status := Run(t, "gpg", "--homedir", s.GnuPGHome, "--batch", "--status-fd", "1", "--passphrase", "", "--yes",
		"--quick-generate-key", "Test <test@example.com>", "rsa2048", "sign", "never")
	_, created, _ := strings.Cut(status, "KEY_CREATED P ")
	fingerprint, _, _ := strings.Cut(created, "\n")
	s.OpenPGPKeys = append(s.OpenPGPKeys, fingerprint)
}

// Build returns a directory with files and their signed checksums, as `make packages` leaves it.
func (s *Server) Build(t testing.TB, files map[string][]byte) string {
	t.Helper()
	dir := t.TempDir()

	var list []byte
	for _, name := range slices.Sorted(maps.Keys(files)) {
		must(t, os.WriteFile(filepath.Join(dir, name), files[name], 0o644))
		list = fmt.Appendf(list, "%x  %s\n", sha256.Sum256(files[name]), name)
	}

	listFile := filepath.Join(dir, release.ChecksumFile)
	must(t, os.WriteFile(listFile, list, 0o644))
	must(t, s.Publisher.Sign(t.Context(), listFile, s.SigningKey))

	return dir
}

// Add publishes the signed release in dir. Its archives must be real ones, but may hold anything.
func (s *Server) Add(t testing.TB, dir string) {
	t.Helper()
	_, _, err := s.Publish(t.Context(), dir)
	must(t, err)
}

// Path returns where the site keeps a file of a release.
func (s *Server) Path(version, name string) string {
	return filepath.Join(s.Dir, release.ReleasesDir, version, name)
}

// Bundle returns a .tar.gz of files, which are all executable.
func Bundle(t testing.TB, files map[string][]byte) []byte {
	t.Helper()
	var out bytes.Buffer
	compressor := gzip.NewWriter(&out)
	archive := tar.NewWriter(compressor)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		must(t, archive.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(files[name]))}))
		_, err := archive.Write(files[name])
		must(t, err)
	}

	must(t, archive.Close())
	must(t, compressor.Close())
	return out.Bytes()
}

// Run returns the output of a program that must succeed.
func Run(t testing.TB, program string, args ...string) string {
	t.Helper()
	need.Programs(t, program)

	out, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", program, args, err, out)
	}

	return string(out)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
