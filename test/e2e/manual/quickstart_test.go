package manual_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/browser"
	"shoal.dev/shoal/test/e2e"
)

// TestQuickstart does what the quickstart and its example invite a newcomer to do.
func TestQuickstart(t *testing.T) {
	tl := e2e.OpenLab(t)
	b := browser.Start(t)
	links, err := tl.Quickstart(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	b.Open(t, links.Site, browser.Options{}).See("Hello from Shoal", "web-")
	b.Open(t, links.Console, browser.Options{}).See("node1", "node2", "node3", "demo")
	waitForSite(tl, links.Site, "Hello from Shoal", 3)

	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(filepath.Join(tl.Root, "examples", "quickstart"))); err != nil {
		t.Fatal(err)
	}

	edit := tl.Command(t.Context(), 1, "sed", "-i", "s/<h1>/<h1>Changed: /", filepath.Join(dir, "page.sh"))
	if out, err := edit.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	tl.CLI(1, "deploy", "-f", filepath.Join(dir, "compose.yaml"))
	waitForSite(tl, links.Site, "Changed: Hello from Shoal", 3)

	if err := tl.Down(t.Context()); err != nil {
		t.Fatal(err)
	}

	for _, link := range []string{links.Site, links.Console} {
		if _, err := fetchPage(link); err == nil {
			t.Errorf("%s answers after the lab was removed", link)
		}
	}
}

var quickstartTask = regexp.MustCompile(`web-\d+\.node\d+`)

// waitForSite waits until so many tasks serve a page with the text.
func waitForSite(tl *e2e.TestLab, url, text string, tasks int) {
	tl.T.Helper()
	seen := map[string]bool{}
	tl.WaitFor(time.Minute, "the site says "+text, func(context.Context) error {
		page, err := fetchPage(url)
		if err != nil {
			return lab.GiveUp(err)
		}

		if strings.Contains(page, text) {
			seen[quickstartTask.FindString(page)] = true
		}
		if len(seen) < tasks {
			return fmt.Errorf("only %v do, want %d; the last page:\n%s", seen, tasks, page)
		}

		return nil
	})
}

func fetchPage(url string) (string, error) {
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get(url)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()

	page, err := io.ReadAll(resp.Body)
	return string(page), err
}
