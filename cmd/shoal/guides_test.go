package main

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/commands"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/manual/book"
	"shoal.dev/shoal/docs"
)

func TestOwnCommandsHaveGuides(t *testing.T) {
	prepareEnvironment()
	dc, err := command.NewDockerCli(command.WithCombinedStreams(io.Discard))
	if err != nil {
		t.Fatal(err)
	}

	stock := &cobra.Command{Use: "shoal"}
	commands.AddCommands(stock, dc)
	root, _, _ := newRoot(dc)
	dockers, all := indexCommands(stock), indexCommands(root)

	for path, c := range all {
		isOwn := dockers[path] == nil && c.IsAvailableCommand()
		if isOwn && path != "shoal docs" && findGuide(c) == "" {
			t.Errorf("%s has no guide: add the command to the table in guides.go", path)
		}
	}

	for _, row := range guides {
		for name := range strings.SplitSeq(row.commands, ", ") {
			if c := all["shoal "+name]; c == nil || findGuide(c) != row.page {
				t.Errorf("the row of %s has %q, which is not a command or is in an earlier row", row.page, name)
			}
		}
	}
}

// TestGuidePointersResolve checks the table of guides, and the pointers that messages spell out.
func TestGuidePointersResolve(t *testing.T) {
	pages, err := book.Load(docs.Pages)
	if err != nil {
		t.Fatal(err)
	}
	check := func(file, reference string) {
		if _, err := pages.FormatPage(reference); err != nil {
			t.Errorf("%s: %v", file, err)
		}
	}

	for _, row := range guides {
		check("guides.go", row.page)
	}

	pointer := regexp.MustCompile(`shoal docs ([a-z][a-z0-9/#-]*)['")\\]`)
	for _, dir := range []string{"../../cmd", "../../internal"} {
		err := filepath.WalkDir(dir, func(file string, _ fs.DirEntry, err error) error {
			if err != nil || filepath.Ext(file) != ".go" || strings.HasSuffix(file, "_test.go") {
				return err
			}

			source, err := os.ReadFile(file)
			for _, match := range pointer.FindAllSubmatch(source, -1) {
				check(file, string(match[1]))
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
