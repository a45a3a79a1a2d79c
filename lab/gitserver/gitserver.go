// Package gitserver keeps repositories for tests and benchmarks, and serves them with the real git: by its
// http-backend over HTTPS, and by its upload-pack over SSH.
package gitserver

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"math/big"
	"net"
	"net/http"
	"net/http/cgi"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"
)

// Server holds a repository in each folder of Dir.
type Server struct{ Dir string }

// environment keeps the machine's settings out.
var environment = []string{"GIT_CONFIG_NOSYSTEM=1", "GIT_CONFIG_GLOBAL=" + os.DevNull}

// Git runs git in a repository, and returns its output.
func (s Server) Git(repository string, args ...string) (string, error) {
	author := []string{"-c", "user.name=Anna", "-c", "user.email=anna@example.org"}
	cmd := exec.Command("git", append(author, args...)...)
	cmd.Dir = filepath.Join(s.Dir, repository)
	cmd.Env = environment
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("git %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

// Commit changes files on the branch main of a repository, which it creates if need be, and returns the commit's ID.
// The text "" removes a file, "-> PATH" makes it a link, and one that begins with "#!" is a program.
func (s Server) Commit(repository, subject string, files map[string]string) (string, error) {
	for name, text := range files {
		if err := writeFile(filepath.Join(s.Dir, repository, name), text); err != nil {
			return "", err
		}
	}

	return s.commitAfter(repository, subject, "init -q --template= -b main", "add -Af")
}

// AddSubmodule commits a folder that is the commit id of the repository at url, and returns the new commit's ID.
func (s Server) AddSubmodule(repository, folder, url, id string) (string, error) {
	if err := os.MkdirAll(filepath.Join(s.Dir, repository, folder), 0o755); err != nil {
		return "", err
	}

	set := "config -f .gitmodules submodule." + folder
	return s.commitAfter(repository, "Add "+folder, set+".path "+folder, set+".url "+url, "add .gitmodules",
		"update-index --add --cacheinfo 160000,"+id+","+folder)
}

func (s Server) commitAfter(repository, subject string, commands ...string) (string, error) {
	for _, command := range commands {
		if _, err := s.Git(repository, strings.Fields(command)...); err != nil {
			return "", err
		}
	}

	if _, err := s.Git(repository, "commit", "-q", "--allow-empty", "-m", subject); err != nil {
		return "", err
	}
	return s.Git(repository, "rev-parse", "HEAD")
}

func writeFile(path, text string) error {
	if err := os.RemoveAll(path); err != nil || text == "" {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}

	if target, isLink := strings.CutPrefix(text, "-> "); isLink {
		return os.Symlink(target, path)
	}
	if strings.HasPrefix(text, "#!") {
		return os.WriteFile(path, []byte(text), 0o755)
	}
	return os.WriteFile(path, []byte(text), 0o644)
}

// Handler serves /REPOSITORY by Git's smart protocol. Unless token is empty, it must be a request's password.
func (s Server) Handler(token string) http.Handler {
	program, _ := exec.LookPath("git") // without it, each request fails
	backend := &cgi.Handler{
		Path: program,
		Args: []string{"http-backend"},
		Env:  append([]string{"GIT_PROJECT_ROOT=" + s.Dir, "GIT_HTTP_EXPORT_ALL=1"}, environment...),
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); token != "" && password != token {
			http.Error(w, "sign in", http.StatusUnauthorized)
			return
		}
		backend.ServeHTTP(w, r)
	})
}

// ServeHTTPS serves h until l is closed. It returns at once, with the certificate for l's address in PEM.
func ServeHTTPS(l net.Listener, h http.Handler) (string, error) {
	public, private, _ := ed25519.GenerateKey(nil) // the system's randomness does not fail
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		NotAfter:     time.Now().Add(24 * time.Hour),
		IPAddresses:  []net.IP{l.Addr().(*net.TCPAddr).IP},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		return "", err
	}

	certificate := tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}
	server := &http.Server{
		Handler:           h,
		TLSConfig:         &tls.Config{Certificates: []tls.Certificate{certificate}},
		ReadHeaderTimeout: time.Minute,
		ErrorLog:          log.New(io.Discard, "", 0),
	}
	go func() {
		_ = server.ServeTLS(l, "", "")
		server.Close()
	}()
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), nil
}

// NewKey returns a private key for SSH, also as a file has it.
func NewKey() (ssh.Signer, string) {
	// None of this fails for such a key.
	_, private, _ := ed25519.GenerateKey(nil)
	signer, _ := ssh.NewSignerFromKey(private)
	block, _ := ssh.MarshalPrivateKey(private, "")
	return signer, string(pem.EncodeToMemory(block))
}

// ServeSSH serves the repositories to the holder of a key until l is closed. It returns at once.
func (s Server) ServeSSH(l net.Listener, user ssh.PublicKey, hostKeys ...ssh.Signer) {
	config := &ssh.ServerConfig{}
	config.PublicKeyCallback = func(_ ssh.ConnMetadata, key ssh.PublicKey) (*ssh.Permissions, error) {
		if ssh.FingerprintSHA256(key) != ssh.FingerprintSHA256(user) {
			return nil, errors.New("unknown key")
		}
		return &ssh.Permissions{}, nil
	}
	for _, key := range hostKeys {
		config.AddHostKey(key)
	}

	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go s.serveConnection(conn, config)
		}
	}()
}

func (s Server) serveConnection(conn net.Conn, config *ssh.ServerConfig) {
	defer conn.Close()

	_, channels, requests, err := ssh.NewServerConn(conn, config)
	if err != nil {
		return
	}
	go ssh.DiscardRequests(requests)

	for offered := range channels {
		if channel, requests, err := offered.Accept(); err == nil {
			s.serveCommand(channel, <-requests)
		}
	}
}

func (s Server) serveCommand(channel ssh.Channel, request *ssh.Request) {
	defer channel.Close()

	var payload struct{ Command string }
	if request == nil || ssh.Unmarshal(request.Payload, &payload) != nil || request.Reply(true, nil) != nil {
		return
	}

	repository := strings.Trim(strings.TrimPrefix(payload.Command, "git-upload-pack "), "'")
	cmd := exec.Command("git", "upload-pack", filepath.Join(s.Dir, filepath.Clean("/"+repository)))
	cmd.Env = environment
	cmd.Stdout = channel
	cmd.Stderr = channel.Stderr()
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return
	}

	go func() {
		_, _ = io.Copy(stdin, channel)
		stdin.Close()
	}()
	_ = cmd.Run() // the client has its output
}
