package git

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestSubmodules(t *testing.T) {
	f := newFixture(t)
	fonts := must(f.server.Commit("fonts", "Begin", map[string]string{"serif": "pinned"}))
	must(f.server.Commit("fonts", "Go on", map[string]string{"serif": "newer"}))
	must(f.server.Commit("theme", "Begin", map[string]string{"style": "blue"}))
	theme := must(f.server.AddSubmodule("theme", "assets/fonts", "../fonts", fonts))
	must(f.server.AddSubmodule("shop", "foreign", "https://other.test/theme", theme))
	must(f.server.AddSubmodule("shop", "unpushed", "../fonts", theme))
	id := must(f.server.AddSubmodule("shop", "web/theme", "../theme", theme))

	for _, remote := range []shoalapi.GitRemote{f.serveHTTPS(f.server.Handler("token")), f.serveSSH()} {
		snapshot, _ := f.client.Fetch(t.Context(), remote, id)
		dir := t.TempDir()
		_, gaps, err := snapshot.CheckOut(t.Context(), dir)
		if got, _ := os.ReadFile(dir + "/web/theme/assets/fonts/serif"); string(got) != "pinned" {
			t.Errorf("%s: the nested submodule has %q (%v, %v)", remote.URL, got, err, gaps)
		}
		wantGap(t, gaps, dir, "foreign/style", "it is not on 127.0.0.1")
		wantGap(t, gaps, dir, "unpushed", "push it")

		snapshot.WithholdsSecret, dir = true, t.TempDir()
		_, gaps, _ = snapshot.CheckOut(t.Context(), dir)
		wantGap(t, gaps, dir, "web/theme/style", "--allow submodules")
	}
}

func wantGap(t *testing.T, gaps Gaps, dir, name, want string) {
	t.Helper()
	if err := gaps.Check(dir, []string{filepath.Join(dir, name)}); !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("%s: got %v, want %q", name, err, want)
	}
}

func TestAGapCountsOnlyIfItIsRead(t *testing.T) {
	dir := t.TempDir()
	_, gaps, err := snapshotOf("100644 film "+lfsPointer+"v1\n", "160000 lib x", "120000 link film", "100644 text x").
		CheckOut(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}

	for name, want := range map[string]string{
		".": "<nil>", "text": "<nil>", "library": "<nil>",
		"film": "film is in Git LFS", "link": "film is in Git LFS", "lib/a/b": ".gitmodules has no URL",
	} {
		wantGap(t, gaps, dir, name, want)
	}
}

func TestASubmoduleStaysOnItsParentsServer(t *testing.T) {
	for _, c := range []struct{ parent, written, want string }{
		{"https://git.test/acme/shop.git", "../lib.git", "https://git.test/acme/lib.git"},
		{"https://git.test/acme/shop/", "../../../../other.test/lib", "https://git.test/other.test/lib"},
		{"https://git.test:8443/shop", "git@git.test:acme/lib", "https://git.test:8443/acme/lib"},
		{"https://git.test/My%20Shop/_git/a", "https://anna@GIT.test/My%20Shop/_git/b", "https://git.test/My%20Shop/_git/b"},
		{"git@git.test:acme/shop", "../lib", "git@git.test:acme/lib"},
		{"git@git.test:acme/shop", "root@git.test:lib", "git@git.test:lib"},
		{"ssh://git@git.test:2222/shop", "https://git.test/lib", "ssh://git@git.test:2222/lib"},

		{"git@git.test:acme/shop", "../x]:y@other.test:lib", ""},
		{"https://git.test/shop", "https://git.test:444/lib", ""},
		{"https://git.test/shop", "https://git.test@other.test/lib", ""},
		{"https://git.test/shop", "file:///etc", ""},
		{"https://git.test/shop", "", ""},
	} {
		if got, err := NewClient().resolveSibling(c.parent, c.written); got != c.want || (err == nil) != (got != "") {
			t.Errorf("%s in %s: got %q and %v, want %q", c.written, c.parent, got, err, c.want)
		}
	}
}
