package deploy

import (
	"strings"
	"testing"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/upload"
)

func TestAdviceNamesAFolderWithTwoHistories(t *testing.T) {
	got := listPathsToSettle([]upload.Conflict{
		{Path: "code/a", Folder: "code"},
		{Path: "code/b", Folder: "code"},
		{Path: "code/settings", Folder: "code", MayBeData: true},
		{Path: "db/control", Folder: "db", MayBeData: true},
		{Path: "db/table", Folder: "db", MayBeData: true},
	})
	if want := "code/a code/b code/settings db"; strings.Join(got, " ") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}
