package git

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/object"
	"github.com/go-git/go-git/v5/storage/memory"
	"golang.org/x/crypto/ssh"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/lab/gitserver"
	"shoal.dev/shoal/test/need"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// fixture has a repository "shop", and a client that may dial the test's servers on the loopback.
type fixture struct {
	t      *testing.T
	server gitserver.Server
	client *Client
	commit string
}

func newFixture(t *testing.T) *fixture {
	need.Programs(t, "git")
	f := &fixture{t: t, server: gitserver.Server{Dir: t.TempDir()}, client: NewClient()}
	f.client.parseURL = func(text string) (cluster.GitURL, error) {
		u, err := cluster.ParseGitURL(strings.Replace(text, "127.0.0.1", "git.test", 1))
		u.Host = strings.Replace(u.Host, "git.test", "127.0.0.1", 1)
		return u, err
	}
	f.client.checkAddress = func(netip.Addr) error { return nil }
	f.client.proxy = http.ProxyURL(nil)

	files := map[string]string{"a/text": "hello", "run": "#!/bin/sh", "link": "-> a/text"}
	f.commit = must(f.server.Commit("shop", "Open the shop\n\nAt last.", files))
	return f
}

func (f *fixture) listen() net.Listener {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	f.t.Cleanup(func() { l.Close() })
	return l
}

func (f *fixture) serveHTTPS(h http.Handler) shoalapi.GitRemote {
	l := f.listen()
	ca := must(gitserver.ServeHTTPS(l, h))
	return shoalapi.GitRemote{URL: "https://" + l.Addr().String() + "/shop", Secret: "token", CACert: ca}
}

func (f *fixture) serveSSH(hostKeys ...ssh.Signer) shoalapi.GitRemote {
	l := f.listen()
	user, key := gitserver.NewKey()
	f.server.ServeSSH(l, user.PublicKey(), append(hostKeys, user)...)
	return shoalapi.GitRemote{URL: "ssh://git@" + l.Addr().String() + "/shop", Secret: strings.TrimSpace(key)}
}

func (f *fixture) look(remotes ...shoalapi.GitRemote) []shoalapi.GitHead {
	heads := make([]shoalapi.GitHead, len(remotes))
	f.client.PollHeads(f.t.Context(), remotes, func(h shoalapi.GitHead) { heads[h.Remote] = h })
	return heads
}

func (f *fixture) wantError(remote shoalapi.GitRemote, want string) shoalapi.GitHead {
	f.t.Helper()
	head := f.look(remote)[0]
	if !strings.Contains(head.Error, want) || head.Commit != "" {
		f.t.Errorf("got %+v, want the error %q", head, want)
	}
	return head
}

func (f *fixture) checkOut(remote shoalapi.GitRemote, id string) (dir string, _ cluster.Commit, _ error) {
	snapshot, head := f.client.Fetch(f.t.Context(), remote, id)
	if snapshot == nil {
		return "", cluster.Commit{}, fmt.Errorf("not fetched: %+v", head)
	}

	dir = f.t.TempDir()
	commit, _, err := snapshot.CheckOut(f.t.Context(), dir)
	return dir, commit, err
}

func TestFetch(t *testing.T) {
	f := newFixture(t)
	must(f.server.Git("shop", "tag", "-a", "-m", "The first", "v1"))
	newest := must(f.server.Commit("shop", "Go on", nil))

	for _, remote := range []shoalapi.GitRemote{f.serveHTTPS(f.server.Handler("token")), f.serveSSH()} {
		remote.Ref = "v1"
		dir, commit, err := f.checkOut(remote, f.commit)
		if err != nil {
			t.Fatal(err)
		}

		mode := must(os.Stat(filepath.Join(dir, "run"))).Mode()
		got := fmt.Sprintf("%s %s %t", commit.Subject, must(os.ReadFile(filepath.Join(dir, "link"))), mode&0o100 != 0)
		if want := "Open the shop hello true"; got != want {
			t.Errorf("%s: got %q, want %q", remote.URL, got, want)
		}

		remote.Ref = "main"
		if snapshot, head := f.client.Fetch(t.Context(), remote, f.commit); snapshot != nil || head.Commit != newest {
			t.Errorf("%s, which has moved: got %+v, want only %s", remote.URL, head, newest)
		}
		if _, _, err := f.checkOut(remote, newest); err != nil {
			t.Errorf("%s, a commit with a parent: %v", remote.URL, err)
		}
	}
}

// Azure DevOps is reported to answer so.
func TestFetchFromAServerThatDemandsMultiAck(t *testing.T) {
	f := newFixture(t)
	remote := f.serveHTTPS(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body := must(io.ReadAll(r.Body))
		if r.Method == http.MethodPost && !bytes.Contains(body, []byte("multi_ack")) {
			http.Error(w, "Clients must support multi-ack", http.StatusBadRequest)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		f.server.Handler("").ServeHTTP(w, r)
	}))

	if _, _, err := f.checkOut(remote, f.commit); err != nil {
		t.Error(err)
	}
}

func TestRefsOfOneRepositoryShareARequest(t *testing.T) {
	f := newFixture(t)
	var requests atomic.Int32
	remote := f.serveHTTPS(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		f.server.Handler("").ServeHTTP(w, r)
	}))

	var remotes []shoalapi.GitRemote
	for _, ref := range []string{"", "main", "refs/heads/main", "next"} {
		remote.Ref = ref
		remotes = append(remotes, remote)
	}

	heads := f.look(remotes...)
	for _, head := range heads[:3] {
		if head.Commit != f.commit {
			t.Errorf("got %+v, want %s", head, f.commit)
		}
	}
	if !strings.Contains(heads[3].Error, "next: push it, or follow another, such as main") || requests.Load() != 1 {
		t.Errorf("got %+v after %d requests, want a missing branch after 1", heads[3], requests.Load())
	}
}

func TestHTTPSFailures(t *testing.T) {
	f := newFixture(t)
	remote := f.serveHTTPS(f.server.Handler("other"))
	f.wantError(remote, "401 Unauthorized: check the URL, and that --secret")
	remote.Secret = "anna:other"
	if head := f.look(remote)[0]; head.Commit != f.commit {
		t.Errorf("USER:TOKEN: got %+v, want %s", head, f.commit)
	}

	_, remote.Secret = gitserver.NewKey()
	f.wantError(remote, "and no key")
	remote.Secret, remote.CACert = "", f.serveHTTPS(nil).CACert
	f.wantError(remote, "unknown CA")

	page := func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>") }
	f.wantError(f.serveHTTPS(http.HandlerFunc(page)), "no list of refs")
	f.wantError(f.serveHTTPS(http.RedirectHandler("http://git.test/shop", http.StatusFound)), "away from HTTPS")

	for _, after := range []string{"7200", time.Now().Add(2 * time.Hour).UTC().Format(http.TimeFormat)} {
		head := f.wantError(f.serveHTTPS(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", after)
			w.WriteHeader(http.StatusTooManyRequests)
		})), "429")
		if head.RetryAfter.Round(time.Hour) != 2*time.Hour {
			t.Errorf("Retry-After: %s: got %s, want 2h", after, head.RetryAfter)
		}
	}
}

func TestARedirectIsCheckedAndGetsNoLogin(t *testing.T) {
	f := newFixture(t)
	var logins atomic.Int32
	target := f.serveHTTPS(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		logins.Add(int32(len(r.Header["Authorization"])))
		f.server.Handler("").ServeHTTP(w, r)
	}))
	remote := f.serveHTTPS(http.RedirectHandler(target.URL+refsPath+"?service="+service, http.StatusMovedPermanently))
	remote.CACert += target.CACert
	if _, _, err := f.checkOut(remote, f.commit); err != nil || logins.Load() > 0 {
		t.Errorf("got %v and %d logins at the other server, want neither", err, logins.Load())
	}

	// Only the first server passes for one outside.
	var dials atomic.Int32
	f.client.transports = nil
	f.client.checkAddress = func(addr netip.Addr) error {
		if dials.Add(1) == 1 {
			return nil
		}
		return cluster.CheckGitAddress(addr)
	}
	f.wantError(remote, "loopback")
}

// TestANameThatLeadsToTheLoopbackIsRefused gets past the check of the URL, as such a name would.
func TestANameThatLeadsToTheLoopbackIsRefused(t *testing.T) {
	f := newFixture(t)
	f.client.checkAddress = NewClient().checkAddress
	https := f.serveHTTPS(f.server.Handler(""))
	f.wantError(https, "loopback")
	f.wantError(f.serveSSH(), "loopback")

	f.client.proxy = http.ProxyURL(&url.URL{Scheme: "http", Host: f.listen().Addr().String()})
	f.wantError(https, "loopback")
}

func TestTheDaemonsProxyIsUsed(t *testing.T) {
	f := newFixture(t)
	l := f.listen()
	var asked atomic.Value
	go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Store(r.Method)
		w.WriteHeader(http.StatusForbidden)
	}))

	f.client.proxy = http.ProxyURL(&url.URL{Scheme: "http", Host: l.Addr().String()})
	f.wantError(f.serveHTTPS(nil), "Forbidden")
	if asked.Load() != http.MethodConnect {
		t.Errorf("the proxy got %v, want a CONNECT", asked.Load())
	}
}

func TestSSH(t *testing.T) {
	f := newFixture(t)
	second := must(ssh.NewSignerFromKey(must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))))
	remote := f.serveSSH(second)
	first := f.look(remote)[0].HostKey

	for _, pin := range []string{first, ssh.FingerprintSHA256(second.PublicKey())} {
		remote.HostKey = pin
		if head := f.look(remote)[0]; head.Commit != f.commit || head.HostKey != pin || pin == "" {
			t.Errorf("pinned to %q: got %+v", pin, head)
		}
	}

	missing := remote
	missing.URL += "-of-nobody"
	f.wantError(missing, "does not appear to be a git repository")

	remote.HostKey, remote.NeedsHostKey = "", true
	if head := f.wantError(remote, "nobody has confirmed"); head.HostKey != "" || head.OfferedHostKey != first {
		t.Errorf("got %+v, want %s offered, and no key to pin", head, first)
	}

	remote.HostKey = "SHA256:old"
	if head := f.wantError(remote, "has the host key "+first+", and not SHA256:old"); head.HostKey != "" {
		t.Errorf("got %+v, want no key to pin", head)
	}

	_, remote.Secret = gitserver.NewKey()
	remote.HostKey = first
	f.wantError(remote, "has not let git in")
	remote.Secret = "token"
	f.wantError(remote, "no private key")
}

func TestASilentServerHoldsUpNoOther(t *testing.T) {
	f := newFixture(t)
	silent := f.serveSSH()
	silent.URL = "ssh://git@" + f.listen().Addr().String() + "/shop"

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	var heads sync.Map
	f.client.PollHeads(ctx, []shoalapi.GitRemote{silent, f.serveSSH()}, func(h shoalapi.GitHead) {
		heads.Store(h.Commit, h.Error)
		cancel()
	})

	failure, _ := heads.Load("")
	if _, ok := heads.Load(f.commit); !ok || !strings.Contains(fmt.Sprint(failure), "not answered in time") {
		t.Errorf("got the commit: %t, and the error %v; want it and a timeout", ok, failure)
	}
}

// snapshotOf returns a commit of a tree that git would not make. An entry is "MODE NAME TEXT".
func snapshotOf(entries ...string) *Snapshot {
	objects := memory.NewStorage()
	add := func(kind plumbing.ObjectType, data string) plumbing.Hash {
		o := &plumbing.MemoryObject{}
		o.SetType(kind)
		must(o.Write([]byte(data)))
		return must(objects.SetEncodedObject(o))
	}

	tree := ""
	for _, entry := range entries {
		parts := strings.SplitN(entry, " ", 3)
		id := add(plumbing.BlobObject, parts[2])
		tree += parts[0] + " " + parts[1] + "\x00" + string(id[:])
	}

	commit := fmt.Sprintf("tree %s\n\nTry", add(plumbing.TreeObject, tree))
	return &Snapshot{objects: objects, id: add(plumbing.CommitObject, commit)}
}

func TestCheckOutRefuses(t *testing.T) {
	outside := t.TempDir()
	for want, entries := range map[string][]string{
		`invalid name ".."`:    {"100644 .. x"},
		`invalid name ".git"`:  {"100644 .git x"},
		`invalid name "a/out"`: {"120000 a " + outside, "100644 a/out x"},
		"exists":               {"120000 a " + outside + "/out", "100644 a x"},
	} {
		_, _, err := snapshotOf(entries...).CheckOut(t.Context(), t.TempDir())
		if !strings.Contains(fmt.Sprint(err), want) || len(must(os.ReadDir(outside))) > 0 {
			t.Errorf("%q: got %v, want %q and nothing written outside", entries, err, want)
		}
	}
}

func TestCheckOutIsBounded(t *testing.T) {
	s := snapshotOf("100644 a text")
	tree := must(object.GetCommit(s.objects, s.id)).TreeHash
	for want, c := range map[string]checkout{"200000 files": {files: maxFiles}, "1024 MiB": {bytes: maxBytes}} {
		err := c.writeTree(t.Context(), repository{objects: s.objects}, "", tree)
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want the limit of %s", err, want)
		}
	}
}

func FuzzAdvertisement(f *testing.F) {
	line := strings.Repeat("a", 40) + " refs/heads/main\x00shallow ofs-delta\n"
	f.Add(fmt.Appendf(nil, "001e# service=git-upload-pack\n0000%04x%s0000", len(line)+4, line))
	f.Add([]byte("000bERR no\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		a, err := readAdvertisement(bytes.NewReader(data), []string{"main"})
		if err != nil {
			return
		}
		if _, commit, err := a.resolve("main"); err == nil && !plumbing.IsHash(commit) || len(a.objects) != 6 {
			t.Errorf("got the commit %q and %d refs", commit, len(a.objects))
		}
	})
}
