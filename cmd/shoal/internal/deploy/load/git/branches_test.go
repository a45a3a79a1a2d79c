package git

import (
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

func TestListBranches(t *testing.T) {
	var list string
	for _, name := range []string{
		"HEAD\x00symref=HEAD:refs/heads/main", "refs/heads/main", "refs/heads/fix/a/b", "refs/heads/next",
		"refs/pull/1/head", "refs/tags/fix/1",
	} {
		list += fmt.Sprintf("%04x%040d %s\n", len(name)+46, 1, name)
	}

	for pattern, want := range map[string]string{"*": "fix/a/b next", "fix/*": "fix/a/b", "next": "next", "no": ""} {
		a, err := readAdvertisement(strings.NewReader(list+"0000"), []string{"", pattern})
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(a.listBranches(pattern, ""), " "); got != want {
			t.Errorf("%s: got %q, want %q", pattern, got, want)
		}
	}

	if _, err := readAdvertisement(strings.NewReader(list), []string{"*"}); err == nil {
		t.Error("a list that was cut passes for a whole one")
	}
}

func FuzzEveryBranchNamesAPreview(f *testing.F) {
	for _, branch := range []string{"feature/X_1", "機能", "a--b", "sixteen-letters-/and-many-more"} {
		f.Add(branch)
	}

	f.Fuzz(func(t *testing.T, branch string) {
		name := cluster.PreviewNameOf(branch, false)
		stack := cluster.PreviewStack("my-shop", name)
		if err := cluster.CheckPreviewName(name); err != nil {
			t.Error(err)
		}
		if got := cluster.StackOfImageName(cluster.StackImageName(stack, "web")); got != stack {
			t.Errorf("the images of %s belong to %q", stack, got)
		}
	})
}
