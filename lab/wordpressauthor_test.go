package lab_test

import (
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"shoal.dev/shoal/lab"
)

const (
	postsPerSecond = 3
	uploadText     = "a picture that must not be lost"
)

// author installs WordPress, uploads a file and keeps posting, all over HTTPS from outside the swarm.
type author struct {
	site   edgeLab
	client *http.Client
	entry  atomic.Int32 // the host that gets the requests
	upload string       // its address

	mu        sync.Mutex
	confirmed []post
	lastErr   error
	// The posts that may have been stored between these two times may be lost.
	unsafeFrom, unsafeUntil time.Time
}

// post is a post that WordPress has confirmed.
type post struct {
	title    string
	sent, at time.Time
}

var (
	postID    = regexp.MustCompile(`<param>\s*<value>\s*<string>[1-9]\d*</string>`)
	uploadURL = regexp.MustCompile(`<name>url</name><value><string>https?://[^/]+([^<]+)`)
)

func startAuthor(site edgeLab) *author {
	a := &author{site: site}
	a.enterAt(1)

	transport := site.transportTo("")
	transport.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
		addr := site.Host(int(a.entry.Load())).Addr
		return lab.Dial(ctx, lab.ClientNamespace, network, net.JoinHostPort(addr, "443"))
	}

	a.start(transport)
	return a
}

// start installs WordPress through a transport, and posts until the test ends.
func (a *author) start(transport *http.Transport) {
	t := a.site.t
	transport.DisableKeepAlives = true
	a.client = &http.Client{Transport: transport, Timeout: time.Minute}
	a.install(t.Context())

	var posting sync.WaitGroup
	posting.Go(func() { a.keepPosting(t.Context()) })
	t.Cleanup(posting.Wait)
}

func (a *author) enterAt(host int) { a.entry.Store(int32(host)) }

func (a *author) request(ctx context.Context, method, path, body string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, "https://"+edgeSite+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")

	resp, err := a.client.Do(req)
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
func (a *author) call(ctx context.Context, want *regexp.Regexp, method string, fields ...string) ([]string, error) {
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

func (a *author) install(ctx context.Context) {
	a.site.waitFor(2*time.Minute, "the site answers", func(ctx context.Context) error {
		_, err := a.request(ctx, http.MethodGet, "/readme.html", "")
		return err
	})

	_, err := a.request(ctx, http.MethodPost, "/wp-admin/install.php?step=2",
		"weblog_title=Blog&user_name=admin&admin_password=admin&admin_password2=admin&admin_email=a@example.test")
	a.site.check(err)

	bits := "<base64>" + base64.StdEncoding.EncodeToString([]byte(uploadText)) + "</base64>"
	url, err := a.call(ctx, uploadURL, "wp.uploadFile", "name", "picture.txt", "type", "text/plain", "bits", bits)
	a.site.check(err)
	a.upload = url[1]
}

func (a *author) keepPosting(ctx context.Context) {
	pace := rate.NewLimiter(postsPerSecond, 1)
	for n := 1; pace.Wait(ctx) == nil; n++ {
		title, sent := fmt.Sprint("post-", n), time.Now()
		attempt, cancel := context.WithTimeout(ctx, 10*time.Second)
		_, err := a.call(attempt, postID, "wp.newPost", "post_title", title)
		cancel()

		a.mu.Lock()
		a.lastErr = err
		if err == nil {
			a.confirmed = append(a.confirmed, post{title, sent, time.Now()})
		}
		a.mu.Unlock()
	}
}

// waitForPosts waits until two more posts are confirmed, of which one was begun after the call, and returns all.
func (a *author) waitForPosts() (all []post) {
	a.site.t.Helper()
	since := time.Now()
	a.site.waitFor(3*time.Minute, "the site takes posts", func(context.Context) error {
		a.mu.Lock()
		defer a.mu.Unlock()

		all = slices.Clone(a.confirmed)
		if len(all) < 2 || all[len(all)-2].at.Before(since) {
			return fmt.Errorf("the last post: %v", a.lastErr)
		}
		return nil
	})

	return all
}

// mayLose allows the loss of the posts whose requests overlap a span of time. WordPress can confirm a post seconds
// after it has stored it: if its database dies in between, it waits for the next one and goes on.
func (a *author) mayLose(from, until time.Time) { a.unsafeFrom, a.unsafeUntil = from, until }

// forget stops expecting a post, and reports whether its loss is allowed.
func (a *author) forget(p post) bool {
	a.mu.Lock()
	defer a.mu.Unlock()

	a.confirmed = slices.DeleteFunc(a.confirmed, func(other post) bool { return other == p })
	return p.at.After(a.unsafeFrom) && p.sent.Before(a.unsafeUntil)
}

func (a *author) checkUpload() {
	a.site.t.Helper()
	got, err := a.request(a.site.t.Context(), http.MethodGet, a.upload, "")
	if err != nil || got != uploadText {
		a.site.t.Fatalf("the upload is %.100q, %v; want %q", got, err, uploadText)
	}
}

// longestPause returns the longest time between two posts, of which the second came after since.
func longestPause(posts []post, since time.Time) time.Duration {
	var longest time.Duration
	for i := 1; i < len(posts); i++ {
		if posts[i].at.After(since) {
			longest = max(longest, posts[i].at.Sub(posts[i-1].at))
		}
	}
	return longest.Round(100 * time.Millisecond)
}
