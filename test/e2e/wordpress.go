package e2e

import (
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"shoal.dev/shoal/lab"
)

// Blog is the stack of examples/wordpress.
type Blog struct {
	EdgeLab
	*Author
	WorkDir string // a copy of the example
	Via     int    // the manager that gets the commands and the requests
	Round   int
}

// SetUpBackups does the admin's part of the example's README.
func (b *Blog) SetUpBackups() {
	b.Run("backup", "create", "offsite", filepath.Join(b.WorkDir, "backups"))
	b.Run("volume", "update", "--backup", "offsite", "--keep", "7d,4w,12m", "blog_html")
	b.Run("volume", "update", "--backup", "offsite", "--keep", "7d,4w,12m", "blog_dump", "--before",
		`mariadb-dump -p"$(cat /run/secrets/db_root_password)" `+
			"--single-transaction --databases wordpress -r /dump/wordpress.sql")
}

// try runs a command that may wait for a database's start.
func (b *Blog) try(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(b.T.Context(), 5*time.Minute)
	defer cancel()
	return b.Shoal(ctx, b.Via, args...)
}

// Run runs a command of the client and returns its output. It fails the test on an error.
func (b *Blog) Run(args ...string) string {
	b.T.Helper()
	out, err := b.try(args...)
	b.Check(err)
	return out
}

// Deploy deploys the blog's files, and waits for its services.
func (b *Blog) Deploy() error {
	_, err := b.try("stack", "deploy", "--wait", "-c", filepath.Join(b.WorkDir, "compose.yaml"),
		"-c", filepath.Join(b.WorkDir, "override.yaml"), "blog")
	return err
}

var backupID = regexp.MustCompile(`Backup ([0-9a-f]{8,}) `)

// BackUp makes a backup and returns its ID.
func (b *Blog) BackUp(volume string) string {
	out := b.Run("volume", "backup", volume)
	id := backupID.FindStringSubmatch(out)
	if id == nil {
		b.T.Fatalf("volume backup has named no backup: %s", out)
	}
	return id[1]
}

const (
	// PostsPerSecond is how fast an author writes.
	PostsPerSecond = 3
	uploadText     = "a picture that must not be lost"
)

// Author installs WordPress, uploads a file and keeps posting, all over HTTPS from outside the swarm.
type Author struct {
	Site   EdgeLab
	Client *http.Client
	Entry  atomic.Int32 // the host that gets the requests
	upload string       // its address

	Mu        sync.Mutex
	Confirmed []Post
	lastErr   error
	// The posts that may have been stored between these two times may be lost.
	UnsafeFrom, UnsafeUntil time.Time
}

// Post is a post that WordPress has confirmed.
type Post struct {
	Title    string
	Sent, At time.Time
}

var (
	postID    = regexp.MustCompile(`<param>\s*<value>\s*<string>[1-9]\d*</string>`)
	uploadURL = regexp.MustCompile(`<name>url</name><value><string>https?://[^/]+([^<]+)`)
)

// StartAuthor returns an author who reaches the blog through host 1.
func StartAuthor(site EdgeLab) *Author {
	a := &Author{Site: site}
	a.EnterAt(1)

	transport := site.TransportTo("")
	transport.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
		addr := site.Host(int(a.Entry.Load())).Addr
		return lab.Dial(ctx, lab.ClientNamespace, network, net.JoinHostPort(addr, "443"))
	}

	a.StartPosting(transport)
	return a
}

// StartPosting installs WordPress through a transport, and posts until the test ends.
func (a *Author) StartPosting(transport *http.Transport) {
	t := a.Site.T
	transport.DisableKeepAlives = true
	a.Client = &http.Client{Transport: transport, Timeout: time.Minute}
	a.install(t.Context())

	var posting sync.WaitGroup
	posting.Go(func() { a.keepPosting(t.Context()) })
	t.Cleanup(posting.Wait)
}

// EnterAt sends the author's new connections to that host.
func (a *Author) EnterAt(host int) { a.Entry.Store(int32(host)) }

func (a *Author) request(ctx context.Context, method, path, body string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, "https://"+EdgeSite+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")

	resp, err := a.Client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()

	data, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %.200s", path, resp.Status, data)
	}
	return string(data), err
}

// call calls a method of WordPress's XML-RPC interface, and returns the part of the response that want matches.
func (a *Author) call(ctx context.Context, want *regexp.Regexp, method string, fields ...string) ([]string, error) {
	var members strings.Builder
	for pair := range slices.Chunk(fields, 2) {
		fmt.Fprintf(&members, "<member><name>%s</name><value>%s</value></member>", pair[0], pair[1])
	}

	body := "<methodCall><methodName>" + method + "</methodName><params>"
	for _, param := range []string{"1", "admin", "admin", "<struct>" + members.String() + "</struct>"} {
		body += "<param><value>" + param + "</value></param>"
	}

	response, err := a.request(ctx, http.MethodPost, "/xmlrpc.php", body+"</params></methodCall>")
	match := want.FindStringSubmatch(response)
	if err == nil && match == nil {
		err = fmt.Errorf("%s: %.600s", method, response)
	}
	return match, err
}

func (a *Author) install(ctx context.Context) {
	a.Site.WaitFor(2*time.Minute, "the site answers", func(ctx context.Context) error {
		_, err := a.request(ctx, http.MethodGet, "/readme.html", "")
		return err
	})

	_, err := a.request(ctx, http.MethodPost, "/wp-admin/install.php?step=2",
		"weblog_title=Blog&user_name=admin&admin_password=admin&admin_password2=admin&admin_email=a@example.test")
	a.Site.Check(err)

	bits := "<base64>" + base64.StdEncoding.EncodeToString([]byte(uploadText)) + "</base64>"
	url, err := a.call(ctx, uploadURL, "wp.uploadFile", "name", "picture.txt", "type", "text/plain", "bits", bits)
	a.Site.Check(err)
	a.upload = url[1]
}

func (a *Author) keepPosting(ctx context.Context) {
	pace := rate.NewLimiter(PostsPerSecond, 1)
	for n := 1; pace.Wait(ctx) == nil; n++ {
		title, sent := fmt.Sprint("post-", n), time.Now()
		attempt, cancel := context.WithTimeout(ctx, 10*time.Second)
		_, err := a.call(attempt, postID, "wp.newPost", "post_title", title)
		cancel()

		a.Mu.Lock()
		a.lastErr = err
		if err == nil {
			a.Confirmed = append(a.Confirmed, Post{title, sent, time.Now()})
		}
		a.Mu.Unlock()
	}
}

// WaitForPosts waits until two more posts are confirmed, of which one was begun after the call, and returns all.
func (a *Author) WaitForPosts() (all []Post) {
	a.Site.T.Helper()
	since := time.Now()
	a.Site.WaitFor(3*time.Minute, "the site takes posts", func(context.Context) error {
		a.Mu.Lock()
		defer a.Mu.Unlock()

		all = slices.Clone(a.Confirmed)
		if len(all) < 2 || all[len(all)-2].At.Before(since) {
			return fmt.Errorf("the last post: %v", a.lastErr)
		}
		return nil
	})

	return all
}

// CheckUpload fails the test unless the blog still serves the uploaded file.
func (a *Author) CheckUpload() {
	a.Site.T.Helper()
	got, err := a.request(a.Site.T.Context(), http.MethodGet, a.upload, "")
	if err != nil || got != uploadText {
		a.Site.T.Fatalf("the upload is %.100q, %v; want %q", got, err, uploadText)
	}
}

// LongestPause returns the longest time between two posts, of which the second came after since.
func LongestPause(posts []Post, since time.Time) time.Duration {
	var longest time.Duration
	for i := 1; i < len(posts); i++ {
		if posts[i].At.After(since) {
			longest = max(longest, posts[i].At.Sub(posts[i-1].At))
		}
	}
	return longest.Round(100 * time.Millisecond)
}
