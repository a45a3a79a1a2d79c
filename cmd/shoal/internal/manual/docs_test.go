package manual

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/manual/book"
	"shoal.dev/shoal/docs"
)

func TestNamesOfMergedPagesFindTheirSection(t *testing.T) {
	pages, err := book.Load(docs.Pages)
	if err != nil {
		t.Fatal(err)
	}

	names, err := os.ReadFile("testdata/merged.txt")
	if err != nil {
		t.Fatal(err)
	}

	index := pages.BuildIndex()
	for line := range strings.Lines(string(names)) {
		if strings.HasPrefix(line, "#") {
			continue
		}

		name, want, _ := strings.Cut(strings.TrimSpace(line), " => ")
		if pages.Has(name) {
			t.Errorf("%s: got a page of that name, want a search that finds %s", name, want)
		}
		if got := searchManual(index, name); len(got) == 0 || got[0].Reference != want {
			t.Errorf("%s: got %v, want %s first", name, got, want)
		}
	}
}

func TestDocsServesTheSiteUntilInterrupted(t *testing.T) {
	root := &cobra.Command{Use: "shoal"}
	root.Flags().String("user", "", "A <name|uid>, *not* a group")
	findGuide := func(*cobra.Command) string { return "team#roles" }
	AddCommands(Tree{Root: root, Prepare: func() {}, FindGuide: findGuide})

	output, writer := io.Pipe()
	root.SetOut(writer)
	root.SetErr(io.Discard)
	root.SetArgs([]string{"docs", "--web", "--no-open", "backups"})

	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	go func() { writer.CloseWithError(root.ExecuteContext(ctx)) }()

	link, err := bufio.NewReader(output).ReadString('\n')
	site, isGuide := strings.CutSuffix(link, "guides/backups.html\n")
	if !isGuide || !strings.HasPrefix(site, "http://127.0.0.1:") {
		t.Fatalf("got the link %q (%v), want the guide on loopback", link, err)
	}

	for address, want := range map[string]string{
		"guides/backups.html": `href="../commands/index.html"`,
		"commands/":           "A &lt;name|uid&gt;, *not* a group",
		"commands/docs.html":  `Guide: <a href="../guides/team.html#roles">`,
	} {
		response, err := http.Get(site + address)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(response.Body)
		response.Body.Close()
		if !strings.Contains(string(body), want) {
			t.Errorf("%s lacks %q (%v):\n%s", address, want, err, body)
		}
	}

	interrupt()
	if _, err := io.ReadAll(output); err != nil {
		t.Errorf("the command ended with %v, want no error", err)
	}
}
